package images

import (
	"testing"

	"pier/test/kit/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[InUseList](t, "document-in-use")
}
