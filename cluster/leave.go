package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"pier/internal/wait"
)

// Leave removes this node from the cluster. It first waits until the other nodes have as many copies of each blob as a
// push needs, since one of them may fail next. Then it calls drain, which lets the requests of clients finish while
// this node is still a member. After success, Run and any later New return ErrLeft.
//
// Leave returns ErrWouldLoseQuorum if the other nodes would have no quorum, and model.ErrDrained if they won't make
// enough copies. It also returns the errors of ReadIndex and Remove.
func (m *membership) Leave(ctx context.Context, drain func()) error {
	if len(m.raft.Servers()) < 2 {
		return fmt.Errorf("%w: it is the only one", ErrWouldLoseQuorum)
	}
	if err := m.reads.ReadIndex(ctx); err != nil {
		return err
	}
	if err := m.checkQuorumWithout(ctx, m.id); err != nil { // else Leave would wait for copies on dead nodes
		return err
	}
	if err := m.records.Mark(ctx, m.id, false, true); err != nil {
		return err
	}
	err := m.waitCopied(ctx, m.id, m.copies.ShortWithoutSelf)
	if err == nil {
		drain()
		err = m.handOver(ctx) // with the blobs of the last pushes
	}
	if err == nil {
		m.leaving.Store(true)
		err = m.Remove(ctx, m.id, false)
	}
	if err != nil {
		m.leaving.Store(false)
		m.copies.SetLeaving(false)
		return errors.Join(err, m.records.Mark(context.WithoutCancel(ctx), m.id, false, false))
	}
	if err := m.identity.update(func(id *identity) { id.advance(eventLeft) }); err != nil {
		return err
	}
	m.leave.Do(func() { close(m.left) })
	return nil
}

// handOver waits until the other nodes have enough copies of this node's blobs. Meanwhile pushes still count this
// node's copies, which a small cluster needs. Then it calls SetLeaving and checks again. If a blob has too few copies
// now, it undoes SetLeaving and starts over after a random pause.
func (m *membership) handOver(ctx context.Context) error {
	for {
		if err := m.waitCopied(ctx, m.id, m.copies.ShortWithoutSelf); err != nil {
			return err
		}
		began := time.Now()
		m.copies.SetLeaving(true)
		// After ReadIndex, the local state has every blob for which a push has counted this node's copy.
		if err := m.reads.ReadIndex(ctx); err != nil {
			return err
		}
		if short, err := m.copies.ShortWithoutSelf(ctx); err == nil && short == 0 {
			return nil
		}
		m.copies.SetLeaving(false)
		if err := wait.Sleep(ctx, rand.N(formPause+4*time.Since(began))); err != nil {
			return err
		}
	}
}
