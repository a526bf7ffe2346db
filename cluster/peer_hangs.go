package cluster

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync/atomic"

	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/wait"
)

// hangCheckInterval is how often a request that receives nothing asks its peer whether to give up. The first check
// comes late enough for the requests that need no disk, such as those of `pier doctor`, to finish.
const hangCheckInterval = disk.HangTime / 2

// errPeerHangs deliberately doesn't match disk.ErrHangs, which callers take for a fault of their own disk.
var errPeerHangs = errors.New("the other node's disk hangs")

// sendUnlessHung sends a request over the given connections, and cancels it if it stalls while the peer's disk hangs.
// Such a peer still responds to pings, so its connections never fail.
func (p *peers) sendUnlessHung(connections http.RoundTripper, req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	body := &watchedBody{endWatch: cancel}
	peer := model.NodeID(req.URL.Host)

	go wait.Every(ctx, hangCheckInterval, func() {
		if body.progressed.Swap(false) {
			return
		}

		// A peer that doesn't respond is left to the request's own timeout.
		var giveUp bool
		_ = p.call(ctx, peer, "hangs", struct{}{}, &giveUp)
		if giveUp {
			cancel(errPeerHangs)
		}
	})

	resp, err := connections.RoundTrip(req.WithContext(ctx))
	if err != nil {
		cancel(err)
		return nil, context.Cause(ctx)
	}

	body.ReadCloser = resp.Body
	resp.Body = body
	return resp, nil
}

// watchedBody is a response body that tells sendUnlessHung about its progress.
type watchedBody struct {
	io.ReadCloser
	progressed atomic.Bool // whether a read has returned since the last check
	endWatch   context.CancelCauseFunc
}

func (b *watchedBody) Read(p []byte) (int, error) {
	defer b.progressed.Store(true)
	return b.ReadCloser.Read(p)
}

func (b *watchedBody) Close() error {
	defer b.endWatch(nil)
	return b.ReadCloser.Close()
}

// serveHangs tells a peer whether to stop waiting for this node. It should stop if one of this node's disks hangs while
// a majority of the voters have fast disks. Without such a majority, no other node would do better.
func (n *node) serveHangs(ctx context.Context, _ model.NodeID, _ struct{}) (bool, error) {
	// The peer's request may be stuck in a system call that isn't timed, so make sure that a probe gets stuck too.
	n.cfg.Disk.Measure(ctx, hangCheckInterval)
	n.cfg.BlobDisk.Measure(ctx, hangCheckInterval)
	if n.cfg.Disk.Hang() == nil && n.cfg.BlobDisk.Hang() == nil {
		return false, nil
	}

	reports, voters := n.voterReports(ctx)
	fast := 0
	for _, r := range reports {
		if !r.hasSlowDisk() {
			fast++
		}
	}

	return 2*fast > voters, nil
}
