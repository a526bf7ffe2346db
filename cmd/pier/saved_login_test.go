package main

import (
	"net/http"
	"strings"
	"testing"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// useRevokedLogin saves a login to a server that refuses it, and returns the server's URL.
func useRevokedLogin(t *testing.T) string {
	t.Helper()

	server := useStubNode(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) })
	t.Setenv("PIER_SERVER", "")

	if err := (cli.Logins{server.URL: client.Login{Token: "revoked"}}).Save(); err != nil {
		t.Fatal(err)
	}
	if err := cli.SaveLastServer(server.URL); err != nil {
		t.Fatal(err)
	}

	return server.URL
}

func TestConfirmationNamesTheRegistryThatItChanges(t *testing.T) {
	url := useRevokedLogin(t)

	for line, want := range map[string]string{
		"access disable":                  "Registry: " + url,
		"access disable --dry-run":        "Registry: " + url,
		"access disable --data-dir /node": "Registry: this machine's node in /node",
		"cluster rejoin":                  "Registry: this machine's node in /",
		"cluster rejoin --server other":   "without --server",
	} {
		if _, _, stderr := runCommandLine(t, line); !strings.Contains(stderr, want) {
			t.Errorf("%q prints %q, want %q", line, stderr, want)
		}
	}
}
