package images

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
)

func TestTagLookupFallsBackForOldNodes(t *testing.T) {
	var requests atomic.Int32
	oldNode := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		w.Header().Set("Content-Type", "application/json")

		if r.URL.Query().Has("tag") {
			w.WriteHeader(http.StatusBadRequest)
			fmt.Fprint(w, `{"errors":[{"code":"INVALID","message":"invalid request: json: unknown field \"tag\""}]}`)
			return
		}
		fmt.Fprint(w, `{"tags":[{"name":"v1"},{"name":"v10"}]}`)
	}))
	defer oldNode.Close()

	cmd := &cobra.Command{}
	cmd.SetContext(t.Context())
	s := &cli.Session{Server: oldNode.URL}
	s.Cmd = cmd
	lookup := newDeletion(s)

	tags, err := lookup.matchingTags("app", cli.Image{Tag: "v1"}, func(int) {})
	if err != nil || len(tags) != 1 || tags[0].Name != "v1" || requests.Load() != 2 {
		t.Errorf("got %v after %d requests, %v", tags, requests.Load(), err)
	}
}
