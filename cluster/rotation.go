package cluster

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"pier/cluster/raftnet"
	"pier/cluster/rotation"
	"pier/cluster/transport"
	"pier/internal/model"
)

// rotationAdapter implements rotation.Cluster.
type rotationAdapter struct{ *Cluster }

func newRotator(c *Cluster) *rotation.Rotator {
	return rotation.New(rotation.Config{
		Secrets: c.cfg.Secrets, File: c.cfg.SecretFile, Grace: secretGrace,
		Interval: max(c.cfg.RaftTimeout/2, 50*time.Millisecond), Logger: c.cfg.Logger,
		LogFault: func(message string, err error) { c.log.info(message, "", err) },
	}, c.records, rotationAdapter{c})
}

// Rotator returns the part that replaces the cluster's secret.
func (c *Cluster) Rotator() *rotation.Rotator { return c.rotator }

func (a rotationAdapter) register(mux *http.ServeMux) {
	mux.HandleFunc("POST /cluster/secret", a.serveSecret)
	handleLeading(mux, a.node, "rotate", a.rotator.Begin)
}

// serveSecret accepts a new secret from a member.
func (a rotationAdapter) serveSecret(w http.ResponseWriter, req *http.Request) {
	secret, err := io.ReadAll(io.LimitReader(req.Body, 1<<10))
	if _, member := a.raft.Server(peerOf(req.Context())); !member {
		err = ErrNotMember
	}
	if err == nil {
		err = a.rotator.Accept(secret)
	}
	if err != nil {
		writeError(w, http.StatusConflict, err)
	}
}

func (a rotationAdapter) Leading() bool { return a.raft.Leading() }

func (a rotationAdapter) Standalone() bool {
	return a.identity.get().Phase == phaseRecovered || len(a.raft.Servers()) == 1
}

func (a rotationAdapter) CallBegin(ctx context.Context, request rotation.Request) error {
	return a.retry(ctx, func() error {
		return atLeader(ctx, a.node, "rotate", request, a.rotator.Begin)
	}, rotation.ErrRotating, rotation.ErrNotReady, ErrNoQuorum)
}

func (a rotationAdapter) CallAccept(ctx context.Context, id model.NodeID, secret []byte) error {
	if id == a.id {
		return a.rotator.Accept(secret)
	}
	_, err := a.peers.send(ctx, id, "secret", secret)
	return err
}

func (a rotationAdapter) Reports(ctx context.Context) []rotation.Member {
	members := a.Members()
	out := make([]rotation.Member, len(members))
	parallel(members, func(i int, m Member) {
		answer, err := a.report(ctx, m.ID)
		if err != nil {
			answer = report{SecretFault: "it doesn't answer: " + rootCause(err).Error()}
		}
		out[i] = rotation.Member{ID: m.ID, Name: m.Name, Secrets: answer.Secrets, Fault: answer.SecretFault}
	})
	return out
}

func (a rotationAdapter) PutAsLeader(
	ctx context.Context, decide func(context.Context) (rotation.State, uint64, error),
) error {
	ctx, cancel := context.WithTimeout(ctx, raftnet.ChangeTimeout)
	defer cancel()
	release, err := a.raft.HoldChanges(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", rotation.ErrNotReady, err)
	}
	defer release()
	term := a.raft.CurrentTerm()
	next, was, err := decide(ctx)
	if err != nil {
		return err
	}
	if !a.raft.Leading() || a.raft.CurrentTerm() != term {
		return errNotLeader
	}
	return a.records.PutRotation(context.WithValue(ctx, noForwardKey{}, true), next, was)
}

func (a rotationAdapter) UseSecrets(list transport.Secrets) error {
	err := a.gossip.SetKeys(list.GossipKeys())
	if err == nil {
		err = a.port.Swap(list)
	}
	if err == nil && a.cfg.OnSecrets != nil {
		err = a.cfg.OnSecrets(list)
	}
	return err
}

// Reconnect lets requests in progress finish. Raft's connections are closed at once, and Raft retries.
func (a rotationAdapter) Reconnect() {
	a.peers.bulk.rotate()
	a.peers.control.rotate()
	a.port.Renew(transport.ProtoRaft)
}
