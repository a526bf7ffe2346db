package admin

import (
	"context"
	"sync"
	"time"

	"pier/api/client"
	"pier/images/mirror"
	"pier/images/remote"
)

const (
	// upstreamTimeout bounds the test of an upstream, so that the node answers within doctorTimeout.
	upstreamTimeout = 5 * time.Second
	// recentFailure is how long a failed request is reported although the upstream passes the test. An upstream that
	// limits pulls passes it.
	recentFailure = 10 * time.Minute
)

// checkReach tests all upstreams from this node.
func (us upstreams) checkReach(ctx context.Context) (out []client.Finding) {
	ctx, cancel := context.WithTimeout(ctx, upstreamTimeout)
	defer cancel()
	activity := us.mirror.Activity()
	var mu sync.Mutex
	var tests sync.WaitGroup
	for _, u := range us.mirror.Upstreams() {
		if u.Offline {
			continue
		}
		tests.Go(func() {
			f := us.checkUpstream(ctx, u, activity[u.Name].Contact)
			mu.Lock()
			defer mu.Unlock()
			out = append(out, f)
		})
	}
	tests.Wait()
	return out
}

func (us upstreams) checkUpstream(ctx context.Context, u mirror.Upstream, last remote.Contact) client.Finding {
	u.Generation = 0 // a test of the stored upstream would end its rest
	failure := us.ping(ctx, u).Failure
	if failure == "" && time.Since(last.Time) < recentFailure {
		failure = last.Failure
	}
	fine := client.Fine("upstream "+u.Name, "it answers this node")
	if failure == "" {
		return fine
	}
	return client.Warning(fine.Check,
		client.Textf("the upstream %s fails: %s", u.Name, failure),
		client.Textf("only images that are here can be pulled; check the network and the login, then run `pier"+
			" upstream test %s`", u.Name))
}

// checkSyncRuns warns if the last pass of an upstream has left images out.
func (us upstreams) checkSyncRuns(ctx context.Context) (out []client.Finding) {
	all, _ := us.list(ctx) // if the state can't be read, other checks say so
	for _, u := range all {
		if u.LastPass == nil {
			continue
		}
		f := client.Fine("copy "+u.Name, "the last copy is complete")
		if !u.LastPass.Complete() {
			f = client.Warning(f.Check,
				client.Textf("the last copy from the upstream %s is incomplete", u.Name),
				client.Textf("`pier upstream ls %s` shows which images are missing, and why", u.Name))
		}
		out = append(out, f)
	}
	return out
}
