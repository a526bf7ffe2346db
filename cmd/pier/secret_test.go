package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// `pier cluster secret rotate` prints which nodes it is waiting for, and then when the old secret expires.
func TestSecretRotatePrintsPendingNodesAndExpiry(t *testing.T) {
	inOwnProcess(t, testSecretRotatePrintsPendingNodesAndExpiry)
}

func testSecretRotatePrintsPendingNodesAndExpiry(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())

	until := time.Date(2026, 12, 26, 12, 0, 0, 0, time.UTC)
	begun := until.AddDate(0, -1, 0)
	nodes := []client.SecretNode{
		{ID: "1", Name: "a", Done: true, Secrets: []string{"oldsecretprint", "newsecretprint"}},
		{ID: "2", Name: "b", Fault: "it doesn't answer: connection refused"},
	}
	waiting := client.SecretStatus{
		Step: "roll", Begun: begun, Waiting: []string{"b"}, Nodes: nodes,
		Secrets: []client.ClusterSecret{{Fingerprint: "oldsecretprint"}, {Fingerprint: "newsecretprint"}},
	}
	rolled := client.SecretStatus{
		Step: "keep", Begun: begun, Nodes: nodes[:1], CA: "cafe",
		Secrets: []client.ClusterSecret{{Fingerprint: "newsecretprint"},
			{Fingerprint: "oldsecretprint", Until: until}},
	}

	var asked atomic.Int64 // The command polls every 300 ms, and names the pending nodes after 2 s.
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s := waiting
		if r.URL.Path == "/api/v1/cluster/secret/status" && asked.Add(1) > 10 {
			s = rolled
		}
		_ = json.NewEncoder(w).Encode(s)
	}))
	defer server.Close()

	pier := func(args ...string) (int, string) {
		var out strings.Builder
		code := run(t.Context(), append(args, "--server", server.URL), &out, &out)
		return code, out.String()
	}

	says := func(out string, lines ...string) {
		t.Helper()
		for _, line := range lines {
			if !strings.Contains(out, line) {
				t.Errorf("the output lacks %q:\n%s", line, out)
			}
		}
	}

	code, out := pier("cluster", "secret", "status")
	if code != cli.ExitNo {
		t.Errorf("the status command exited with %d during a rotation, want ExitNo", code)
	}
	says(out, "every node has the new secret; switching to it", "waiting for b: it doesn't answer: connection refused",
		"`pier cluster remove NODE` and erase its disk", "oldsecre  newsecre  done")

	code, out = pier("cluster", "secret", "rotate")
	if code != 0 {
		t.Errorf("the rotate command exited with %d, want 0: %s", code, out)
	}
	says(out, "waiting for b: it",
		"every node uses the new secret; existing invites are invalid",
		"the old secret oldsecre is valid until 2026-12-26", "must log in again", "SHA-256 fingerprint\n  cafe")
	if strings.Contains(out, "waiting for a") || strings.Count(out, "waiting for b") != 1 {
		t.Errorf("the output should mention waiting for b once, and never for a:\n%s", out)
	}

	if code, out = pier("cluster", "secret", "status"); code != 0 {
		t.Errorf("the status command exited with %d after the rotation, want 0: %s", code, out)
	}
}
