package main

import (
	"io"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"pier/api/client"
	"pier/internal/model"
)

func TestCommandWaitsAtItsEndForPendingRevocations(t *testing.T) {
	for response, wantWaits := range map[string]int{model.RevocationPending: 1, model.RevocationHolds: 0, "": 0} {
		var mu sync.Mutex
		var calls []string

		useStubNode(t, func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			defer mu.Unlock()

			if r.Header.Get(model.HeaderRevocation) == model.RevocationPending {
				w.Header().Set(model.HeaderRevocation, response)
				calls = append(calls, "change")
			}
			if path.Base(r.URL.Path) == path.Base(client.AwaitRevocations.Path) {
				w.Header().Set("Warning", `299 - "c hasn't confirmed the change"`)
				calls = append(calls, "wait")
			}
			_, _ = io.WriteString(w, "null")
		})

		exit, _, stderr := runCommandLine(t, "access revoke alice pull a")
		want := append([]string{"change"}, slices.Repeat([]string{"wait"}, wantWaits)...)
		if exit != 0 || !slices.Equal(calls, want) || strings.Count(stderr, "hasn't confirmed") != wantWaits {
			t.Errorf("after the response %q, the command made the calls %q, exited with %d and printed %q, want the calls %q",
				response, calls, exit, stderr, want)
		}
	}
}

// The run before may have been interrupted while it waited. A node of the previous release lacks the call.
func TestApplyWaitsEvenIfItFindsNothingToChange(t *testing.T) {
	file := filepath.Join(t.TempDir(), "registry.yaml")
	if err := os.WriteFile(file, []byte("grants: []\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, status := range []int{http.StatusOK, http.StatusNotFound} {
		var waits atomic.Int32
		useStubNode(t, func(w http.ResponseWriter, r *http.Request) {
			if path.Base(r.URL.Path) == path.Base(client.AwaitRevocations.Path) {
				waits.Add(1)
				w.WriteHeader(status)
			}
			_, _ = io.WriteString(w, "null")
		})

		exit, _, stderr := runCommandLine(t, "apply --prune -f "+file)
		if exit != 0 || waits.Load() != 1 || stderr != "" {
			t.Errorf("with status %d, the command waited %d times, exited with %d and printed %q, want one silent wait",
				status, waits.Load(), exit, stderr)
		}
	}
}
