package admin

import (
	"testing"

	"pier/api/client"
	"pier/test/kit/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[diagnosis](t, "message-doctor")
	golden.JSON[client.Scrub](t, "message-scrub")
	golden.JSON[client.AuditPage](t, "message-audit")
}
