package bucket_test

import (
	"testing"

	"pier/fsm"
	"pier/images/bucket"
	"pier/test/kit/golden"
)

func TestReleasedFormatsMatchGoldenFiles(t *testing.T) {
	golden.JSON[bucket.Report](t, "message-bucket-report")
	golden.JSON[fsm.BucketSettings](t, "message-bucket-settings")
}
