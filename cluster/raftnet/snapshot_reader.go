package raftnet

import (
	"io"
	"time"

	"pier/internal/model"
)

// maxStalledTimeouts is how many idle timeouts a snapshot may stall for if it holds up no other message.
const maxStalledTimeouts = 10

// snapshotReader reads a snapshot from the leader's connection, and aborts it if it stalls. Raft handles no other
// message while it reads a snapshot (hashicorp/raft v1.7.3, installSnapshot), so a hanging leader would otherwise keep
// this node from voting for a new one.
//
// A stall is tolerated for longer while no message is waiting. On a congested link, TCP may need several seconds to
// replace a lost packet, and a large snapshot would never arrive if it started over each time.
type snapshotReader struct {
	io.Reader
	transport *Transport
	sender    model.NodeID
}

func (r snapshotReader) Read(p []byte) (int, error) {
	done := make(chan struct{})
	defer close(done)

	stalled := time.AfterFunc(r.transport.idleTimeout, func() { r.abortStalledRead(done) })
	defer stalled.Stop()

	return r.Reader.Read(p)
}

// abortStalledRead closes the sender's connections as soon as another message is waiting, or when the stall has reached
// its limit. It does nothing if done is closed first.
func (r snapshotReader) abortStalledRead(done <-chan struct{}) {
	t := r.transport
	limit := time.Now().Add((maxStalledTimeouts - 1) * t.idleTimeout)

	for !t.messageWaits.Load() && time.Now().Before(limit) {
		select {
		case <-done:
			return
		case <-time.After(t.retryInterval):
		}
	}

	t.drop(r.sender)
}
