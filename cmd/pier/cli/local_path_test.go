package cli

import (
	"strings"
	"testing"
)

func TestDestinationResemblingCommandOrRemoteIsRefused(t *testing.T) {
	for _, path := range []string{
		"status", "Status", "stauts", "verfy", "lsit", "rm", "nas:/backup", "me@nas:pier", "10.0.0.12:22/x", "s3:bucket",
	} {
		if err := CheckDestination(path); err == nil || !strings.Contains(err.Error(), "./"+path) {
			t.Errorf("CheckDestination(%s) = %v, want the advice to write ./%[1]s", path, err)
		}
	}

	for _, path := range []string{
		"saved", "store", "restored", "state", "b", "./status", "status/", "list.tar", "./nas:/backup", "/mnt/a:b",
		"pier-2026-12-29T03:00", "2026-12-29T03:00:00+01:00",
	} {
		if err := CheckDestination(path); err != nil {
			t.Errorf("CheckDestination(%s) = %v, want no error", path, err)
		}
	}
}
