package node

import (
	"context"
	"sync"
	"time"
)

const (
	// gracePeriod is how long requests may take to finish when the node stops.
	gracePeriod = 10 * time.Second
	// reportTime is how long a stopping node tries to report the latest pulls.
	reportTime = 2 * time.Second
)

// drain hands leadership over and lets servers finish their requests, within the grace period. The servers accept no
// new ones.
func (n *Node) drain(servers ...*httpServer) {
	n.opts.Logger.Info("stopping: finishing the requests in progress")
	ctx, cancel := context.WithTimeout(context.Background(), gracePeriod)
	defer cancel()
	report, stop := context.WithTimeout(ctx, reportTime)
	if err := n.parts.images.Leases.ReportPulls(report); err != nil {
		n.opts.Logger.Debug("can't report the latest pulls", "err", err)
	}
	stop()
	var group sync.WaitGroup
	group.Go(func() {
		if err := n.parts.cluster.ResignLeadership(ctx); err != nil {
			n.opts.Logger.Debug("can't hand leadership over", "err", err)
		}
	})
	for _, s := range servers {
		group.Go(func() { _ = s.server.Shutdown(ctx) })
	}
	group.Wait()
}

// abandon calls the function end. It returns after the grace period at the latest, even if a broken disk blocks that
// call.
func (n *Node) abandon(end func()) {
	n.abandoned = true
	done := make(chan struct{})
	go func() {
		defer close(done)
		end()
	}()
	select {
	case <-done:
	case <-time.After(gracePeriod):
		n.opts.Logger.Error("the disk does not respond; stopping without closing all files")
	}
}
