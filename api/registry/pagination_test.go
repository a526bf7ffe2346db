package registry

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pier/api/access/httpguard"
	"pier/api/request"
	"pier/images"
	"pier/images/propose"
	"pier/internal/limits"
)

// currentLog reports that the local state is the latest.
type currentLog struct{ propose.Log }

func (currentLog) Current(context.Context) error { return nil }

// A node handles concurrent listing requests from the same client one at a time.
func TestOneListPageIsBuiltAtATimePerClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &base{
			memory: limits.Pool{Size: maxMemory, Queue: maxWaiting, Wait: time.Minute},
			images: images.New(images.Config{Log: currentLog{}}),
		}
		control := httpguard.New(httpguard.Config{}, nil, g.images.Log, nil)

		made, open := make(chan string, 11), make(chan struct{})
		list := g.pages("application/json", maxPage, func(
			_ http.ResponseWriter, _ *http.Request, _ route, s *httpguard.Session, _ page,
		) (any, string, error) {
			made <- s.Request.Source
			<-open
			return nil, "", nil
		})

		var all sync.WaitGroup
		for i := range 11 {
			r := httptest.NewRequest("GET", "/", nil)
			httpguard.SetOperator(r.Header)
			s, err := control.FromPeer(&request.Info{Source: map[bool]string{true: "one", false: "other"}[i < 10]}, r)
			if err != nil {
				t.Fatal(err)
			}

			all.Go(func() {
				if err := list(httptest.NewRecorder(), r, route{}, s); err != nil {
					t.Errorf("building a page failed: %v", err)
				}
			})
		}

		synctest.Wait()
		if len(made) != 2 {
			t.Errorf("%d pages are made at a time, want one for each client", len(made))
		} else if first, second := <-made, <-made; first == second {
			t.Errorf("two pages were built at once for the client %q, want one for each client", first)
		}

		close(open)
		all.Wait()
	})
}
