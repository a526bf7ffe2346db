package webhook

import (
	"testing"

	"pier/test/kit/golden"
)

func TestReleasedFormatsMatchGoldenFiles(t *testing.T) {
	golden.JSON[Webhook](t, "document-webhook")
	golden.JSON[positions](t, "document-delivery")
	golden.JSON[Recent](t, "message-deliveries")
}
