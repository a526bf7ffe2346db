package raftnet

import (
	"context"
	"errors"
	"reflect"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"pier/internal/wait"
)

// ChangeTimeout limits how long a membership change or a leadership transfer may take.
const ChangeTimeout = 10 * time.Second

const (
	// transferAttempts is how many times a leadership transfer is tried. Raft allows each attempt only one election
	// timeout, which may be too short on a busy machine.
	transferAttempts = 3
	// transferRetryInterval is the delay between attempts. After a failed transfer, Raft briefly rejects new ones.
	transferRetryInterval = 20 * time.Millisecond
)

// Change calls begin to start a membership change or a leadership transfer, and waits up to ChangeTimeout for it to
// complete. Only one change runs at a time.
//
// Change returns the future's error, such as raft.ErrNotLeader, or raft.ErrRaftShutdown if Raft has shut down.
func (r *Raft) Change(ctx context.Context, begin func() raft.Future) error {
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()

	release, err := r.HoldChanges(ctx)
	if err != nil {
		return err
	}

	leaderChanged := r.LeaderChange.Wait()
	done, ok := r.watchFuture(begin())
	if !ok {
		return raft.ErrRaftShutdown
	}

	select {
	case err := <-done:
		release()
		return err
	case <-ctx.Done():
	}

	// Raft is still working on this change. Hold back the next one until Raft has finished or the leader changes.
	r.Tasks.Go(func() {
		select {
		case <-done:
		case <-leaderChanged:
		}
		release()
	})

	return errors.New("timed out waiting for the membership change")
}

// HoldChanges waits until no membership change or leadership transfer is in progress on this node, and blocks new ones
// until release is called. It fails if ctx is canceled first.
func (r *Raft) HoldChanges(ctx context.Context) (release func(), err error) {
	select {
	case r.changing <- struct{}{}:
		return func() { <-r.changing }, nil
	case <-ctx.Done():
		return nil, errors.New("another membership change is in progress")
	}
}

// Transfer hands leadership to the given voter or, if to is nil, to the voter with the most recent log. It succeeds
// once this node is no longer the leader. Otherwise Transfer returns the error from the check function or from the last
// attempt.
//
// If to is set, check is called before each attempt, and must confirm that the voter is up and has nearly all entries.
// A hopeless attempt is costly, because the leader rejects all commands until the attempt times out.
func (r *Raft) Transfer(ctx context.Context, to *raft.Server, check func() error) error {
	endTransfer := r.written.beginTransfer()
	defer endTransfer()

	begin := func() raft.Future {
		r.triggers.drain()
		if to == nil {
			return r.LeadershipTransfer()
		}
		return r.LeadershipTransferToServer(to.ID, to.Address)
	}

	var lastErr error
	for range transferAttempts {
		if to != nil {
			if err := check(); err != nil {
				return err
			}
		}

		lastErr = r.Change(ctx, begin)
		if lastErr == nil || !r.Leading() {
			return nil
		}

		if err := wait.Sleep(ctx, transferRetryInterval); err != nil {
			break
		}
	}

	return lastErr
}

// transferTriggers works around a deadlock in leadership transfers (hashicorp/raft v1.7.3, leadershipTransfer; issue
// 696).
//
// A transfer asks a follower's replication goroutine to send the newest entries, through a channel that buffers one
// request. If that goroutine is blocked and the transfer times out, the request stays in the channel. The next transfer
// would then block on the channel with no timeout, and this node would reject all changes in the meantime. If the node
// stepped down, it would even reject them in every later term. transferTriggers keeps track of these channels, so that
// they can be emptied before each transfer.
type transferTriggers struct {
	channels sync.Map // maps a raft.ServerID to the reflect.Value of its channel
}

// observe records the trigger channel of a follower whose replication has just started. It uses reflection, because the
// library doesn't export the channel. It must run in Raft's own goroutine, because no lock guards the leader's state.
//
// TestTransferTriggersMatchRaft fails if another version of the library changes these private fields.
func (t *transferTriggers) observe(r *raft.Raft, change raft.PeerObservation) {
	if change.Removed {
		t.channels.Delete(change.Peer.ID)
		return
	}

	replications := reflect.ValueOf(r).Elem().FieldByName("leaderState").FieldByName("replState")
	replication := replications.MapIndex(reflect.ValueOf(change.Peer.ID)).Elem()
	field := replication.FieldByName("triggerDeferErrorCh")

	channel := reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
	t.channels.Store(change.Peer.ID, channel)
}

// drain discards any requests that earlier transfers have left in the channels. It must not be called while a transfer
// is in progress.
func (t *transferTriggers) drain() {
	for _, channel := range t.channels.Range {
		channel.(reflect.Value).TryRecv()
	}
}
