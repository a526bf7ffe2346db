package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"pier/api"
	"pier/internal/limits"
	"pier/internal/wait"
)

const (
	// gracePeriod limits each of a stopping node's own tasks, as opposed to the transfers of its clients.
	gracePeriod = 10 * time.Second
	// reportTimeout is how long a stopping node may take to tell the cluster which images were pulled recently.
	reportTimeout = 2 * time.Second
	// responseTimeout is how long the requests may take for which a stopping node hasn't waited.
	responseTimeout = 5 * time.Second
	// maxDeliveryPause is how long a stopping node waits for a client to accept more of a finished response.
	maxDeliveryPause = time.Minute

	// maxOutage is how long a node that no other can replace waits for transfers while it fails its probes.
	maxOutage = 30 * time.Second

	// quietTime is longer than the gaps between the requests of one push or pull.
	quietTime = time.Second
	// pollInterval is how often a stopping node looks at its transfers. It misses most short requests, such as those
	// of a client that keeps polling a tag.
	pollInterval = 100 * time.Millisecond
	// waitingLogInterval is how often a stopping node says what it is waiting for.
	waitingLogInterval = 10 * time.Second
)

const finishing = "finishing the transfers in progress"

// stopServing finishes the transfers, and closes all servers. It ends the node with an error if a disk hangs, because
// closing its files would hang too.
func (n *Node) stopServing(ctx context.Context) {
	if n.finishTransfers(ctx) {
		n.finishResponses()
	}
	n.closeServers()

	if err := n.parts.disks.hang(); err != nil {
		n.end(err)
	}
}

// finishTransfers sends the clients to other nodes, and lets their running transfers end. It takes up to shutdown-delay
// plus shutdown-timeout, but stops waiting when parent is canceled, the node ends by itself, or Options.Hurry is
// closed. Afterwards, the ports for clients are closed, and the node doesn't lead if another node can.
//
// It reports whether all transfers have ended.
func (n *Node) finishTransfers(parent context.Context) bool {
	ctx, cancel := n.whilePatient(parent)
	defer cancel()

	n.parts.cluster.AnnounceStop()
	n.parts.api.BeginStop()

	began := time.Now()
	timeLeft := n.keepClients(ctx)

	n.failProbes(ctx)

	ctx, cancelTimeout := context.WithTimeout(ctx, timeLeft)
	defer cancelTimeout()

	// The first report comes while the cluster still has its leader. The second covers the requests that end later.
	n.reportUses()
	defer n.reportUses()

	var resigning sync.WaitGroup
	resigning.Go(n.resign)
	haveEnded := n.drain(ctx)
	resigning.Wait()

	// This node may have been elected again during a long wait.
	if time.Since(began) > gracePeriod {
		n.resign()
	}

	return haveEnded
}

// stopAtOnce replaces finishTransfers for a node that has ended by itself, in order to restart without delay.
func (n *Node) stopAtOnce() {
	n.parts.api.BeginStop()
	n.parts.api.FailProbes()

	n.reportUses()
	n.resign()
	n.finishResponses()
}

// whilePatient returns a context that also ends with the node, and when Options.Hurry is closed.
func (n *Node) whilePatient(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)

	go func() {
		defer cancel()

		select {
		case <-ctx.Done():
		case <-n.ended.Done():
		case <-n.opts.Hurry:
		}
	}()

	return ctx, cancel
}

// keepClients lets a node pass its probes for pulls and pushes for as long as failing them would break its transfers.
// It returns how much time is left for the transfers after that.
func (n *Node) keepClients(ctx context.Context) time.Duration {
	began := time.Now()
	deadline := began.Add(n.cfg.ShutdownTimeout)

	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()

	switch {
	// Moving the address breaks every connection to it.
	case n.holdsVirtualIP():
		n.await(ctx, "keeping the virtual IP address until a quiet moment", began, func(t api.Transfer) bool {
			return t.IsForImages() && n.usesVirtualIP(t)
		})

	// A load balancer would have nowhere to send the next request of an upload.
	case n.isIrreplaceable():
		n.await(ctx, finishing, time.Time{}, func(t api.Transfer) bool { return !t.Began.After(began) })
		return min(time.Until(deadline), maxOutage)
	}

	return time.Until(deadline)
}

// isIrreplaceable reports whether this node's clients probably have no other node to go to. A cache node is usually the
// only one at its site.
func (n *Node) isIrreplaceable() bool {
	return n.parts.disks.capacity == 0 || !n.parts.cluster.HasServingPeer()
}

// failProbes fails the readiness probes, and keeps serving until load balancers have had time to notice. There is no
// reason to wait if nobody uses the probes, or if the clients have no other node to go to.
func (n *Node) failProbes(ctx context.Context) {
	isProbed := n.parts.api.FailProbes()
	if !isProbed || len(n.parts.cluster.Members()) < 2 {
		return
	}

	n.opts.Logger.Info("stopping: waiting for load balancers to notice", "delay", n.cfg.ShutdownDelay)
	_ = wait.Sleep(ctx, n.cfg.ShutdownDelay)
}

// drain waits for the running transfers, closes the ports for clients, and then waits for those that have begun in the
// meantime. The ports stay open at first, because an upload may need a new connection, and because HAProxy ends the
// uploads of a node that doesn't answer its probes. It reports whether all transfers have ended.
func (n *Node) drain(ctx context.Context) bool {
	began := time.Now()
	n.await(ctx, finishing, time.Time{}, func(t api.Transfer) bool {
		// Such a proxy would keep starting transfers here. The other nodes relay the rest of this node's uploads.
		needsClosedPort := n.parts.api.HasProxyWithoutProbes() && !n.isIrreplaceable()
		return !t.Began.After(began) && !needsClosedPort
	})

	for _, s := range n.clientServers {
		s.stopAccepting()
	}

	n.awaitAuthorizations(ctx)

	// A backup keeps sending requests through the control socket, so the later ones don't count.
	interrupted := n.await(ctx, finishing, time.Time{}, func(t api.Transfer) bool {
		return t.IsForImages() || !t.Began.After(began)
	})
	if len(interrupted) > 0 {
		n.opts.Logger.Warn("stopping: interrupting the remaining transfers", "transfers", len(interrupted),
			"oldest", interrupted[0].String(), "shutdown_timeout", n.cfg.ShutdownTimeout)
		return false
	}

	n.awaitDelivery(ctx)
	return true
}

// awaitAuthorizations gives the last requests before the closing of the ports a moment to become transfers.
func (n *Node) awaitAuthorizations(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()

	// A request whose connection was accepted a moment ago may not have reached its handler yet.
	_ = wait.Sleep(ctx, pollInterval)
	_ = wait.Retry(ctx, pollInterval, func() bool { return !n.parts.api.HasUndecidedRequests() })
}

// awaitDelivery waits while the kernel still holds the end of a transfer, even one that was finished before the stop.
// A container's network disappears with its process, so the client would wait for those bytes forever. A proxy with a
// slow client takes them in bursts that are many seconds apart, so it may pause for as long as during the response.
func (n *Node) awaitDelivery(ctx context.Context) {
	left := n.undelivered()
	if left == 0 {
		return
	}

	n.opts.OnWait()
	n.opts.Logger.Info("stopping: waiting for slow clients to receive their responses; a second signal ends the wait",
		"bytes", left)

	lastProgress := time.Now()
	_ = wait.Retry(ctx, pollInterval, func() bool {
		previous := left
		left = n.undelivered()
		if left < previous {
			lastProgress = time.Now()
		}

		return left == 0 || time.Since(lastProgress) > maxDeliveryPause
	})
}

// undelivered returns how many bytes of finished transfers the kernel has yet to deliver to this node's clients.
func (n *Node) undelivered() int64 {
	if n.opts.Network != nil {
		return 0 // The kernel's sockets belong to someone else.
	}

	receivers := n.parts.api.Receivers()

	var total int64
	for _, s := range n.clientServers {
		total += limits.Undelivered(s.lis.Addr(), receivers)
	}
	return total
}

// await waits until no transfer has mattered for quietTime, and regularly logs its activity with the oldest one.
// lastBusy is when the node last counted as busy; with the zero time, an idle node doesn't wait at all.
//
// await gives up when ctx ends or a disk hangs, and then returns the transfers that are left.
func (n *Node) await(
	ctx context.Context, activity string, lastBusy time.Time, matters func(api.Transfer) bool,
) (left []api.Transfer) {
	deadline, _ := ctx.Deadline()
	nextLog := time.Now()

	_ = wait.Retry(ctx, pollInterval, func() bool {
		left = slices.DeleteFunc(n.transfers(), func(t api.Transfer) bool { return !matters(t) })
		if len(left) == 0 {
			return time.Since(lastBusy) >= quietTime
		}

		lastBusy = time.Now()
		if !lastBusy.Before(nextLog) {
			nextLog = lastBusy.Add(waitingLogInterval)
			n.opts.OnWait()
			n.opts.Logger.Info("stopping: "+activity+"; a second signal ends the wait", "transfers", len(left),
				"oldest", left[0].String(), "time_left", time.Until(deadline).Round(time.Second))
		}

		return n.parts.disks.hang() != nil
	})

	return left
}

// transfers returns the transfers that can still end well. Those through the virtual IP address can't once it has
// moved.
func (n *Node) transfers() []api.Transfer {
	all := n.parts.api.RunningTransfers()
	if n.cfg.VirtualIP == "" || n.holdsVirtualIP() {
		return all
	}

	return slices.DeleteFunc(all, n.usesVirtualIP)
}

// finishResponses shuts all servers down. That ends the event streams, and gives the requests that aren't transfers
// a moment, such as the one that has made this node leave its cluster.
func (n *Node) finishResponses() {
	ctx, cancel := context.WithTimeout(context.Background(), responseTimeout)
	defer cancel()

	var servers sync.WaitGroup
	for _, s := range n.servers {
		servers.Go(func() { _ = s.server.Shutdown(ctx) })
	}
	servers.Wait()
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

// reportUses writes what this node has only in memory to the replicated state: the pulls, the uses of robots, and the
// refresh tokens that an OpenID provider has just rotated.
func (n *Node) reportUses() {
	ctx, cancel := context.WithTimeout(context.Background(), reportTimeout)
	defer cancel()

	if err := n.parts.images.Leases.ReportPulls(ctx); err != nil {
		n.opts.Logger.Debug("can't report the latest pulls", "err", err)
	}
	if err := n.parts.api.ReportRobotUses(ctx); err != nil {
		n.opts.Logger.Debug("can't report the latest uses of robots", "err", err)
	}
	n.parts.api.FinishRenewals(ctx)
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
