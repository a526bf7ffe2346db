package main

import (
	"io"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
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
