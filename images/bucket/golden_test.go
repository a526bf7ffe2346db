package bucket

import (
	"testing"

	"pier/fsm"
	"pier/test/kit/golden"
)

func TestReleasedFormatsMatchGoldenFiles(t *testing.T) {
	golden.JSON[Report](t, "message-bucket-report")
	golden.JSON[fsm.BucketSettings](t, "message-bucket-settings")
}
