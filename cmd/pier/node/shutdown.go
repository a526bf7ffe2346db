package node

import (
	"context"
	"sync"
	"time"

	"pier/internal/wait"
)

const (
	// gracePeriod limits each of a stopping node's own tasks, as opposed to the requests of its clients.
	gracePeriod = 10 * time.Second
	// reportTimeout is how long a stopping node may take to tell the cluster which images were pulled recently.
	reportTimeout = 2 * time.Second
)

// announceStop fails the readiness probes, and keeps serving until load balancers have had time to notice. There is no
// reason to wait if nobody uses the probes, or if the clients have no other node to go to. Nor does a node wait
// that has ended by itself, in order to restart at once.
func (n *Node) announceStop() {
	isProbed := n.parts.api.FailProbes()
	if !isProbed || len(n.parts.cluster.Members()) < 2 {
		return
	}

	n.opts.Logger.Info("stopping: waiting for load balancers to notice", "delay", n.cfg.ShutdownDelay)
	_ = wait.Sleep(n.ended, n.cfg.ShutdownDelay)
}

// drain shuts the given servers down gracefully and transfers the leadership to another node. The servers stop
// accepting requests, and those in progress have until the shutdown timeout to finish.
func (n *Node) drain(servers ...*httpServer) {
	n.opts.Logger.Info("stopping: finishing the requests in progress")

	ctx, cancel := context.WithTimeout(context.Background(), n.cfg.ShutdownTimeout)
	defer cancel()

	// The first report comes while the cluster still has its leader. The second covers the requests that end later.
	n.reportUses()
	defer n.reportUses()

	var group sync.WaitGroup
	group.Go(n.resign)
	for _, s := range servers {
		group.Go(func() { _ = s.server.Shutdown(ctx) })
	}
	group.Wait()

	_ = n.parts.api.FinishRelayed(ctx)
	if ctx.Err() != nil {
		n.opts.Logger.Warn("not waiting for requests any longer; to allow more time, raise shutdown-timeout")
	}
}

// finishResponses lets a node that has left its cluster respond to the request that made it leave.
func (n *Node) finishResponses() {
	ctx, cancel := context.WithTimeout(context.Background(), gracePeriod)
	defer cancel()

	for _, s := range n.servers {
		_ = s.server.Shutdown(ctx)
	}
}

func (n *Node) resign() {
	ctx, cancel := context.WithTimeout(context.Background(), gracePeriod)
	defer cancel()

	if err := n.parts.cluster.ResignLeadership(ctx); err != nil {
		n.opts.Logger.Debug("can't transfer the leadership", "err", err)
	}
}

// takeLastSnapshot saves a single node's latest changes to its bucket, in case its disk doesn't come back.
func (n *Node) takeLastSnapshot() {
	ctx, cancel := context.WithTimeout(context.Background(), gracePeriod)
	defer cancel()

	if err := n.parts.bucket.SnapshotBeforeStop(ctx); err != nil {
		n.opts.Logger.Warn("can't take a last snapshot, so the bucket may lack the latest changes", "err", err)
	}
}

// reportUses writes the pulls and the uses of robots that this node has only in memory to the replicated state.
func (n *Node) reportUses() {
	ctx, cancel := context.WithTimeout(context.Background(), reportTimeout)
	defer cancel()

	if err := n.parts.images.Leases.ReportPulls(ctx); err != nil {
		n.opts.Logger.Debug("can't report the latest pulls", "err", err)
	}
	if err := n.parts.api.ReportRobotUses(ctx); err != nil {
		n.opts.Logger.Debug("can't report the latest uses of robots", "err", err)
	}
}

// abandon runs cleanup after a fatal error. Because a broken disk could block cleanup forever, abandon stops waiting
// after the grace period.
func (n *Node) abandon(cleanup func()) {
	n.abandoned = true

	done := make(chan struct{})
	go func() {
		defer close(done)
		cleanup()
	}()

	select {
	case <-done:
	case <-time.After(gracePeriod):
		n.opts.Logger.Error("the disk does not respond; stopping without closing all files")
	}
}
