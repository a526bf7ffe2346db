package api

import (
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/api"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// A read of the audit log holds the lines of every node at once, so a small node runs only two long ones at a time.
func TestLongReadsOfTheAuditLogWaitForMemory(t *testing.T) {
	for path, want := range map[string]int32{"/api/v1/audit?limit=10000": 2, "/-/activity.csv": 2, "/api/v1/audit": 4} {
		bubble.Run(t, path, func(t *testing.T) {
			f := apitest.WithPages(t, 2, func(c *api.Config) {
				apitest.Audits(t, false)(c)
				c.Resources.Memory = 256 << 20
			})

			f.User("root")
			var logins [][]string
			for _, name := range []string{"a", "b", "c", "d"} {
				f.User(name, "admin:**")
				logins = append(logins, []string{f.As(name), "Cookie: " + logIn(f, f.Nodes[0], name)})
			}

			// The second node takes two seconds for its part of each read.
			var begun atomic.Int32
			slowPeer := f.Listen()
			f.Serve(&http.Server{
				Protocols: apitest.PeerProtocols(),
				Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if strings.HasSuffix(r.URL.Path, "/audit") {
						begun.Add(1)
					}
					time.Sleep(2 * time.Second)
					http.NotFound(w, r)
				}),
			}, slowPeer)
			f.SetPeer(f.Nodes[1].ID, slowPeer.Addr().String())

			var reads sync.WaitGroup
			defer reads.Wait()
			for _, login := range logins {
				reads.Go(func() { f.Want(f.Do("GET", path, nil, login...), http.StatusOK, "") })
			}

			time.Sleep(time.Second)
			if got := begun.Load(); got != want {
				t.Errorf("%d of four reads run at once, want %d", got, want)
			}
		})
	}
}
