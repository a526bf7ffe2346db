package audit

import (
	"testing"

	"pier/api/client"
	"pier/test/kit/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[client.AuditLine](t, "file-audit-line")
	golden.JSON[position](t, "message-position")
}
