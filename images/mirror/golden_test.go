package mirror

import (
	"testing"

	"pier/test/kit/golden"
)

func TestReleasedFormatsMatchGoldenFiles(t *testing.T) {
	golden.JSON[Upstream](t, "document-upstream")
	golden.JSON[syncRecord](t, "document-sync")
	golden.JSON[PendingUpdate](t, "document-waiting")
	golden.JSON[PurgedImage](t, "document-purged")
	golden.JSON[resolveRequest](t, "message-manifest-request")
	golden.JSON[resolution](t, "message-manifest-reply")
	golden.JSON[map[string]Activity](t, "message-activity")
	golden.JSON[spaceReport](t, "message-space")
	golden.JSON[blobRequest](t, "message-blob-request")
}
