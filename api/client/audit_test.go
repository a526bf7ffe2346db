package client_test

import (
	"testing"

	"pier/api/client"
)

func TestOnlySuccessfulUploadsAreHidden(t *testing.T) {
	for line, want := range map[client.AuditLine]bool{
		{Action: "PUT upload", Status: 201}:   true,
		{Action: "POST uploads", Status: 201}: true,
		{Action: "POST uploads", Status: 403}: false,
		{Action: "PUT manifest", Status: 201}: false,
	} {
		if got := line.IsUpload(); got != want {
			t.Errorf("IsUpload of %s with the status %d = %t, want %t", line.Action, line.Status, got, want)
		}
	}
}
