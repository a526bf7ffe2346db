package cluster

import (
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"pier/internal/disk"
	"pier/internal/wait"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// serveSlowly takes a minute to complete a response. It sends data every second for the path /flows, only once for
// /stalls, and never for other paths.
func serveSlowly(w http.ResponseWriter, r *http.Request) {
	for second := range 60 {
		if r.URL.Path == "/flows" || (r.URL.Path == "/stalls" && second == 0) {
			_, _ = io.WriteString(w, "data")
			_ = http.NewResponseController(w).Flush()
		}
		_ = wait.Sleep(r.Context(), time.Second)
	}
}

// download reads a whole response from another node.
func download(t *testing.T, from, to *testNode, path string, dedicated bool) error {
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+string(to.cluster.ID())+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Close = dedicated

	resp, err := from.cluster.Transport().RoundTrip(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()

	_, err = io.Copy(io.Discard, resp.Body)
	return err
}

func TestOnlyAStalledRequestGivesUpOnAHungDisk(t *testing.T) {
	tier.Full(t)

	cases := []struct {
		name, path string
		hungDisks  int
		wantError  bool
	}{
		{"no response", "/waits", 1, true},
		{"half a response", "/stalls", 1, true},
		{"a response that makes progress", "/flows", 1, false},
		{"no disk hangs", "/waits", 0, false},
		{"most disks hang", "/waits", 2, false},
		{"all disks hang", "/stalls", 3, false},
	}

	for _, c := range cases {
		for _, dedicated := range []bool{false, true} {
			bubble.Run(t, fmt.Sprintf("%s, dedicated=%t", c.name, dedicated), func(t *testing.T) {
				h := newTestCluster(t)
				h.cfg = func(cfg *Config) {
					cfg.PeerHandler = http.HandlerFunc(serveSlowly)
					cfg.BlobDisk = disk.New("blobs", nil)
				}
				nodes := h.startNodes(3)

				// The disks begin to hang in the middle of the request.
				responds := make(chan error)
				defer close(responds)
				for _, x := range nodes[:c.hungDisks] {
					hung := x.cluster.cfg.BlobDisk
					time.AfterFunc(7*time.Second, func() { _ = hung.Do(0, func() error { return <-responds }) })
				}

				err := download(t, nodes[2], nodes[0], c.path, dedicated)
				if (err != nil) != c.wantError {
					t.Errorf("error of the request = %v, want an error: %t", err, c.wantError)
				}

				if _, err := nodes[2].cluster.report(t.Context(), nodes[0].cluster.ID()); err != nil {
					t.Errorf("error of a status request = %v, want none", err)
				}
			})
		}
	}
}
