package cluster

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"pier/cluster/health"
	"pier/cluster/raftnet"
	"pier/cluster/rotation"
	"pier/cluster/transport"
	"pier/internal/model"
	"pier/internal/peerrpc"
)

// rotationAdapter adapts a Cluster to the rotation.Cluster interface. See that interface for the documentation of the
// exported methods.
type rotationAdapter struct{ *Cluster }

func newRotator(c *Cluster) *rotation.Rotator {
	id, _ := loadIdentity(c.cfg.DataDir) // New reports a damaged file.

	cfg := rotation.Config{
		Secrets:   c.cfg.Secrets,
		Recovered: id.Phase == phaseRecovered,
		File:      c.cfg.SecretFile,
		Grace:     secretGrace,
		Interval:  max(c.cfg.RaftTimeout/2, 50*time.Millisecond),
		Logger:    c.cfg.Logger,
		LogFault:  func(message string, err error) { c.log.info(message, "", err) },
	}

	return rotation.New(cfg, c.records, rotationAdapter{c})
}

// Rotator returns the component that holds the cluster's secrets and rotates them.
func (c *Cluster) Rotator() *rotation.Rotator { return c.rotator }

func (a rotationAdapter) register(mux *http.ServeMux) {
	mux.HandleFunc("POST /cluster/secret", a.serveSecret)
	handleLeading(mux, a.node, "rotate", a.rotator.Begin)
}

// serveSecret receives the new secret that the leader distributes at the start of a rotation. Only members may send it.
func (a rotationAdapter) serveSecret(w http.ResponseWriter, req *http.Request) {
	secret, readErr := io.ReadAll(io.LimitReader(req.Body, 1<<10))
	if _, isMember := a.raft.Server(peerOf(req.Context())); !isMember {
		writeError(w, http.StatusConflict, ErrNotMember)
		return
	}
	if readErr != nil {
		writeError(w, http.StatusConflict, readErr)
		return
	}

	if err := a.rotator.Accept(secret); err != nil {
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

	return a.peers.send(ctx, id, "secret", secret, nil)
}

func (a rotationAdapter) Reports(ctx context.Context) []rotation.Member {
	members := a.Members()
	reports := make([]rotation.Member, len(members))
	peerrpc.Each(members, func(i int, member health.Member) {
		r, err := a.report(ctx, member.ID)
		if err != nil {
			r = report{SecretFault: "the node doesn't answer: " + rootCause(err).Error()}
		}

		reports[i] = rotation.Member{ID: member.ID, Name: member.Name, Secrets: r.Secrets, Fault: r.SecretFault}
	})

	return reports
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
	next, generation, err := decide(ctx)
	if err != nil {
		return err
	}

	// HoldChanges only holds back this node. If another node has been the leader since, the members may have changed.
	if !a.raft.Leading() || a.raft.CurrentTerm() != term {
		return errNotLeader
	}

	return a.records.PutRotation(context.WithValue(ctx, noForwardKey{}, true), next, generation)
}

func (a rotationAdapter) UseSecrets(secrets transport.Secrets) error {
	if err := a.gossip.SetKeys(secrets.GossipKeys()); err != nil {
		return err
	}
	if err := a.port.Swap(secrets); err != nil {
		return err
	}

	if a.cfg.OnSecrets == nil {
		return nil
	}
	return a.cfg.OnSecrets(secrets)
}

// Reconnect replaces the connections to other members. HTTP requests in flight are allowed to finish. Raft's
// connections are closed immediately, because Raft retries by itself.
func (a rotationAdapter) Reconnect() {
	a.port.RenewSpares()
	a.peers.reconnect()
	a.port.Renew(transport.ProtoRaft)
}
