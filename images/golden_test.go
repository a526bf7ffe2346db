package images

import (
	"testing"

	"pier/test/kit/golden"
)

func TestReleasedFormatsMatchGoldenFiles(t *testing.T) {
	golden.JSON[OwnerLimits](t, "document-limits")
	golden.JSON[OwnerLimits](t, "document-limits.robot-lifetime")
	golden.JSON[InUseList](t, "document-in-use")
}
