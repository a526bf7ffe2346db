package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"pier/internal/late"
	"pier/internal/model"
)

// This file keeps a command that was held up from undoing newer ones. DESIGN.md has the whole argument.
//
//  1. Before each attempt to commit a command, a node notes its commit index, and confirms that the command is still
//     wanted; see package late.
//  2. The leader looks at the entry after that index. If that entry is recent, so is every change that the command
//     could undo. Otherwise the command is late, and the leader has it confirmed again.
//  3. A request to another node carries a ticket, with which the receiver can ask the sender for that confirmation.

const (
	// LateWindow is how much newer work a command may overtake before it has to be confirmed again. It is also the
	// longest silence that doesn't count as a gap in a node's contact, unless Config.RaftTimeout is longer.
	LateWindow = time.Second

	// headerTicket carries the ID of a ticket.
	headerTicket = "Pier-Ticket"
)

// errOutOfContact means that a node can't tell yet whether a change is still wanted, so a later attempt may succeed.
var errOutOfContact = errors.New("this node has lost contact with the leader")

// contact remembers when this node was last paused, cut off or without a leader. The prober updates it regularly, so a
// pause shows as a long time without an update.
type contact struct {
	mu    sync.Mutex
	heard time.Time // when this node last led the cluster or heard from its leader
	gap   time.Time // when the latest gap was last seen to go on
}

// noteContact updates the record of this node's contact. It returns when the latest gap ended, and false if that gap
// hasn't ended yet.
func (n *node) noteContact() (gap time.Time, inContact bool) {
	c := &n.contact
	c.mu.Lock()
	defer c.mu.Unlock()

	now := time.Now()
	maxSilence := max(LateWindow, n.cfg.RaftTimeout)
	wasSilent := now.Sub(c.heard) > maxSilence

	c.heard = n.raft.LastContact()
	if n.raft.Leading() {
		c.heard = now
	}

	_, hasLeader := n.raft.Leader()
	inContact = hasLeader && now.Sub(c.heard) <= maxSilence
	if wasSilent || !inContact {
		c.gap = now
	}

	return c.gap, inContact
}

// unwantedError wraps the error of a late.Check, after which a command must not be sent again.
type unwantedError struct{ error }

func (e unwantedError) Unwrap() error { return e.error }

// confirm returns an unwantedError unless the change to which ctx belongs is still wanted. It returns errOutOfContact
// if this node is in a gap, or if a node that has passed on the request is in a gap or doesn't answer.
func (n *node) confirm(ctx context.Context) error {
	if !late.HasChecks(ctx) {
		return nil
	}

	gap, inContact := n.noteContact()
	if !inContact {
		return errOutOfContact
	}

	err := late.Confirm(ctx, gap)
	if err == nil || errors.Is(err, errOutOfContact) {
		return err
	}
	return unwantedError{err}
}

// confirmIfLate runs on the leader, for a change that was last confirmed when the log ended at the index seen. It
// returns nil once the entries that have followed the change's latest confirmation are all younger than LateWindow.
func (n *node) confirmIfLate(ctx context.Context, seen uint64) error {
	for n.raft.HasOldEntryAfter(seen, LateWindow) {
		if err := ctx.Err(); err != nil {
			return err
		}

		seen = n.raft.LastIndex()
		if err := n.confirm(ctx); err != nil {
			return err
		}
	}

	return nil
}

// confirmHere confirms a change that this node is about to make as the leader.
func (n *node) confirmHere(ctx context.Context) error {
	seen := n.raft.LastIndex()
	if err := n.confirm(ctx); err != nil {
		return err
	}

	return n.confirmIfLate(ctx, seen)
}

// tickets holds this node's requests to other nodes while they await a response, provided that their context has a
// late.Check. It is safe for concurrent use.
type tickets struct {
	open sync.Map // maps an ID to its *ticket
}

type ticket struct {
	ctx   context.Context // is canceled when the request has ended
	inUse chan struct{}   // a lock that is held during a confirmation, and forever once the request has ended
}

// send makes a request over the given connections, with a ticket that is valid until the response arrives.
func (t *tickets) send(connections http.RoundTripper, req *http.Request) (*http.Response, error) {
	if !late.HasChecks(req.Context()) {
		return connections.RoundTrip(req)
	}

	ctx, cancel := context.WithCancel(req.Context())
	id := rand.Text()
	issued := &ticket{ctx: ctx, inUse: make(chan struct{}, 1)}
	t.open.Store(id, issued)

	// A check may use the client's connection, so it must be over before the caller responds to that client.
	defer func() {
		t.open.Delete(id)
		cancel()
		issued.inUse <- struct{}{}
	}()

	ticketed := *req
	ticketed.Header = req.Header.Clone()
	ticketed.Header.Set(headerTicket, id)
	return connections.RoundTrip(&ticketed)
}

// serveWanted tells the receiver of a ticket whether its change is still wanted. After a restart, no ticket is.
func (n *node) serveWanted(_ context.Context, _ model.NodeID, id string) (struct{}, error) {
	found, isOpen := n.peers.tickets.open.Load(id)
	if !isOpen {
		return struct{}{}, late.ErrAbandoned
	}

	t := found.(*ticket)
	select {
	case t.inUse <- struct{}{}:
		defer func() { <-t.inUse }()
		return struct{}{}, n.confirm(t.ctx)
	case <-t.ctx.Done():
		return struct{}{}, late.ErrAbandoned
	}
}

// acceptTickets is middleware that gives each request with a ticket a late.Check, which asks the request's sender.
func (n *node) acceptTickets(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id := r.Header.Get(headerTicket)
		if id == "" {
			next.ServeHTTP(w, r)
			return
		}

		sender := peerOf(r.Context())
		askSender := func(ctx context.Context, _ bool) error {
			err := n.peers.call(late.WithoutChecks(ctx), sender, "wanted", id, nil)
			if err == nil {
				return nil
			}
			if errors.Is(err, late.ErrAbandoned) {
				return late.ErrAbandoned
			}

			reason := fmt.Sprintf("the node that passed on the request didn't confirm it (%v); try again", err)
			unconfirmed := &model.UnavailableError{Reason: reason}

			// Only a refusal is final. A sender that is silent or in a gap may still confirm a later attempt.
			_, hasAnswered := errors.AsType[*remoteError](err)
			if !hasAnswered || errors.Is(err, errOutOfContact) {
				unconfirmed.Err = errOutOfContact
			}
			return unconfirmed
		}

		next.ServeHTTP(w, r.WithContext(late.WithCheck(r.Context(), time.Now(), askSender)))
	})
}
