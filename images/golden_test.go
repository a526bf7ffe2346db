package images

import (
	"testing"

	"pier/test/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[InUseList](t, "document-in-use")
}
