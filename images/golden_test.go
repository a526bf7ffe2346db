package images

import (
	"testing"

	"pier/test/kit/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[OwnerLimits](t, "document-limits")
	golden.JSON[InUseList](t, "document-in-use")
}
