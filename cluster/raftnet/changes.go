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

// ChangeTimeout bounds a membership change or a transfer of leadership.
const ChangeTimeout = 10 * time.Second

const (
	transferAttempts      = 3
	transferRetryInterval = 20 * time.Millisecond
)

// Change runs one membership change or transfer at a time, for at most ChangeTimeout. The next one starts when Raft has
// finished this one, or when another node leads. Change returns the future's error, such as raft.ErrNotLeader, or
// raft.ErrRaftShutdown after Raft has ended.
func (r *Raft) Change(ctx context.Context, begin func() raft.Future) error {
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	release, err := r.HoldChanges(ctx)
	if err != nil {
		return err
	}
	otherLeader := r.LeaderChange.Wait()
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
	r.Tasks.Go(func() {
		select {
		case <-done:
		case <-otherLeader:
		}
		release()
	})
	return errors.New("the membership change takes too long")
}

// HoldChanges waits until no change is in progress, and keeps others from starting until release is called.
func (r *Raft) HoldChanges(ctx context.Context) (release func(), err error) {
	select {
	case r.changing <- struct{}{}:
		return func() { <-r.changing }, nil
	case <-ctx.Done():
		return nil, errors.New("another membership change is in progress")
	}
}

// Transfer hands leadership to a voter, or to the one with the newest log when to is nil. Before each try, check must
// confirm that the voter is up and has nearly all entries: the leader refuses all changes until a try ends or times
// out.
func (r *Raft) Transfer(ctx context.Context, to *raft.Server, check func() error) error {
	defer r.written.beginTransfer()()
	var err error
	for range transferAttempts { // Raft gives a transfer one election timeout, which may be too short on a busy machine
		if to != nil {
			if err := check(); err != nil {
				return err
			}
		}
		err = r.Change(ctx, func() raft.Future {
			r.triggers.drain()
			if to == nil {
				return r.LeadershipTransfer()
			}
			return r.LeadershipTransferToServer(to.ID, to.Address)
		})
		if err == nil || !r.Leading() {
			return nil
		}
		if wait.Sleep(ctx, transferRetryInterval) != nil { // after a failure, Raft refuses another transfer for a moment
			return err
		}
	}
	return err
}

// transferTriggers has the channels through which a transfer asks Raft's replication to send the newest entries. Each
// has room for one request. A transfer that times out leaves its request there if the replication is blocked. The next
// transfer would wait for room without a timeout, and this node would refuse all changes meanwhile. If the node stepped
// down, it would refuse them in every later term (hashicorp/raft v1.7.3, leadershipTransfer; issue 696).
type transferTriggers struct {
	channels sync.Map // from raft.ServerID to reflect.Value
}

// observe records the channel of a replication that has just started. The library doesn't export it. observe must run
// in Raft's own goroutine, since no lock guards the leader's state.
func (t *transferTriggers) observe(r *raft.Raft, o raft.PeerObservation) {
	if o.Removed {
		t.channels.Delete(o.Peer.ID)
		return
	}
	replications := reflect.ValueOf(r).Elem().FieldByName("leaderState").FieldByName("replState")
	field := replications.MapIndex(reflect.ValueOf(o.Peer.ID)).Elem().FieldByName("triggerDeferErrorCh")
	t.channels.Store(o.Peer.ID, reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem())
}

// drain discards the requests of earlier transfers. No transfer may be in progress.
func (t *transferTriggers) drain() {
	for _, channel := range t.channels.Range {
		channel.(reflect.Value).TryRecv()
	}
}
