package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/admin"
	"pier/api/registry"
	"pier/blobsync"
	"pier/cluster"
	"pier/cluster/rotation"
	"pier/cmd/pier/backup"
	"pier/fsm"
)

// These assertions show which interfaces of the parts this package implements.
var (
	_ access.Log          = (*proposer)(nil)
	_ admin.Cluster       = (*control)(nil)
	_ cluster.State       = (*fsm.State)(nil)
	_ cluster.Metadata    = records{}
	_ cluster.CopyChecker = records{}
	_ blobsync.Index      = index{}
	_ blobsync.Peers      = peers{}
	_ blobsync.Source     = blobSource{}
)

// records implements cluster.Metadata and cluster.CopyChecker.
type records struct{ *parts }

func (r records) Boot(ctx context.Context, rec cluster.Record) error {
	_, err := r.log.Propose(ctx, fsm.BootNode{
		ID: fsm.NodeID(rec.ID), Name: rec.Name, API: rec.API, Cluster: rec.Cluster, Version: rec.Version,
		Epoch: rec.Epoch, Nonce: rec.Nonce, Level: fsm.Level,
	})
	if _, used := errors.AsType[*fsm.EpochError](err); used || errors.Is(err, fsm.ErrStale) {
		return cluster.ErrStaleDisk
	}
	if err == nil && hasFormer(r.cfg.DataDir) {
		err = r.removeFormerState(ctx)
	}
	return err
}

// removeFormerState removes the state from before `pier cluster rejoin`, which the cluster's state has replaced. It
// refuses if the former state has images or users, but the node has joined a different cluster that has none. The
// former state may then be their only copy.
func (r records) removeFormerState(ctx context.Context) error {
	if err := r.cluster.ReadIndex(ctx); err != nil {
		return err
	}
	images, users, err := has(r.state)
	if err != nil {
		return err
	}
	if !images || !users {
		hadImages, hadUsers, was := formerRegistry(r.cfg.DataDir)
		is, _ := r.state.Setting(fsm.SettingClusterID)
		if was != is && (hadImages && !images || hadUsers && !users) {
			return cluster.ErrNewCluster
		}
	}
	return os.Remove(filepath.Join(r.cfg.DataDir, formerFile))
}

// has reports whether a registry has images, and whether it has users.
func has(s *fsm.State) (images, users bool, err error) {
	counts, err := s.Counts()
	if err != nil {
		return false, false, err
	}
	access, err := s.Access()
	return counts.Repositories > 0, len(access.Principals) > 0, err
}

func (r records) Forget(ctx context.Context, id cluster.NodeID) error {
	_, err := r.log.Propose(ctx, fsm.ForgetNode{ID: fsm.NodeID(id)})
	return err
}

func (r records) Mark(ctx context.Context, id cluster.NodeID, away, draining bool) error {
	_, err := r.log.Propose(ctx, fsm.MarkNode{ID: fsm.NodeID(id), Away: away, Draining: draining})
	return err
}

func (r records) CreateInvite(ctx context.Context, hash []byte, expires time.Time) error {
	last, err := r.state.Time()
	if err != nil {
		return err
	}
	_, err = r.log.Propose(ctx, fsm.CreateInvite{Hash: hash,
		Expires: byStateTime(expires, time.Now(), last).UnixMilli()})
	return err
}

// byStateTime converts an expiry from this node's clock to the time of the state. If a leader had a wrong clock, the
// state's time may be ahead. Without the conversion, new invites would expire at once.
func byStateTime(expires, now, last time.Time) time.Time {
	return expires.Add(max(0, last.Sub(now)))
}

func (r records) RedeemInvite(ctx context.Context, hash []byte) error {
	_, err := r.log.Propose(ctx, fsm.RedeemInvite{Hash: hash})
	switch {
	case errors.Is(err, fsm.ErrInviteExpired):
		return cluster.ErrTokenExpired
	case errors.Is(err, fsm.ErrInviteUnknown):
		return cluster.ErrTokenUsed
	}
	return err
}

func (r records) Invited(hash []byte) (bool, error) { return r.state.HasInvite(hash) }

// rotationName names the only document of kind rotation.
const rotationName = "secret"

func (r records) Rotation() (rotation.State, uint64, error) {
	var out rotation.State
	d, found, err := r.state.Document(fsm.KindRotation, rotationName)
	if err != nil || !found {
		return out, 0, err
	}
	if err := json.Unmarshal(d.Body, &out); err != nil {
		return out, 0, fmt.Errorf("read the progress of the secret rotation: %w", err)
	}
	return out, d.Generation, nil
}

func (r records) PutRotation(ctx context.Context, next rotation.State, was uint64) error {
	body, err := json.Marshal(next)
	if err != nil {
		return err
	}
	_, err = r.putDocument(ctx, fsm.Document{Kind: fsm.KindRotation, Name: rotationName, Body: body}, was,
		rotation.ErrRotating)
	return err
}

// putDocument replaces a document that has the expected generation, and returns the new generation. If the document has
// another generation, putDocument returns the error changed.
func (p *parts) putDocument(ctx context.Context, d fsm.Document, expected uint64, changed error) (uint64, error) {
	answer, err := p.log.Propose(ctx, fsm.PutDocument{Document: d, Expected: expected})
	switch {
	case errors.Is(err, fsm.ErrDocumentExists), errors.Is(err, fsm.ErrDocumentUnknown),
		errors.Is(err, fsm.ErrDocumentChanged):
		return 0, changed
	case err != nil:
		return 0, err
	}
	return answer.(fsm.DocumentAnswer).Generation, nil
}

func (r records) SetClusterID(ctx context.Context, id string) error {
	_, err := r.log.Propose(ctx, fsm.SetSetting{Key: fsm.SettingClusterID, Value: id})
	return err
}

func (r records) ClusterID() (string, error) { return r.state.Setting(fsm.SettingClusterID) }

func (r records) Nodes() ([]cluster.Record, error) {
	nodes, err := r.state.Nodes()
	if err != nil {
		return nil, err
	}
	out := make([]cluster.Record, 0, len(nodes))
	for _, n := range nodes {
		out = append(out, cluster.Record{
			ID: cluster.NodeID(n.ID), Name: n.Name, API: n.API, Cluster: n.Cluster, Version: n.Version,
			Epoch: n.Epoch, Nonce: n.Nonce, Away: n.Away, Draining: n.Draining,
		})
	}
	return out, nil
}

func (r records) OnlyOn(ctx context.Context, id cluster.NodeID, limit int) ([]string, int, error) {
	digests, total, err := r.blobs.OnlyOn(ctx, blobsync.NodeID(id), limit)
	out := make([]string, 0, len(digests))
	for _, d := range digests {
		out = append(out, d.String())
	}
	return out, total, err
}

func (r records) ShortWithoutSelf(ctx context.Context) (int, error) {
	total, err := r.blobs.ShortWithoutSelf(ctx)
	if errors.Is(err, blobsync.ErrTooFewActive) {
		return 0, cluster.ErrDrained
	}
	return total, err
}

func (r records) SetLeaving(leaving bool) { r.blobs.SetLeaving(leaving) }

// index implements blobsync.Index with the replicated state.
type index struct {
	*parts
	registry.BlobIndex
}

func (x index) Current(ctx context.Context) error { return x.cluster.ReadIndex(ctx) }

func (x index) Drop(ctx context.Context, b blobsync.Blob) error {
	reasons, err := x.state.Why(b.Digest)
	for _, r := range reasons {
		if len(r.Path) > 0 {
			err = errors.Join(err, &fsm.ReferencedError{Manifests: r.Path[:1]})
		} else if len(r.Tags) == 0 {
			_, failed := x.log.Propose(ctx, fsm.DeleteBlob{Repo: r.Repo, Digest: b.Digest, Since: b.Since})
			err = errors.Join(err, failed)
		}
	}
	return err
}

// peers implements blobsync.Peers. The list of nodes comes from the state, so that all nodes place blobs in the same
// way; gossip says which of them are up. Members that the state doesn't know yet count too: otherwise a push could
// count a single node as a majority.
type peers struct{ *parts }

func (p peers) Self() blobsync.NodeID { return blobsync.NodeID(p.cluster.ID()) }

func (p peers) Transport() http.RoundTripper { return p.cluster.Transport() }

func (p peers) Nodes() []blobsync.Node {
	nodes, err := p.state.Nodes()
	if err != nil {
		return nil
	}
	up := make(map[cluster.NodeID]bool)
	for _, m := range p.cluster.Members() {
		up[m.ID] = m.Self || m.State == "alive" || m.State == "suspect"
	}
	out := make([]blobsync.Node, 0, len(nodes))
	for _, n := range nodes {
		out = append(out, blobsync.Node{
			ID: blobsync.NodeID(n.ID), Epoch: n.Epoch, Up: up[cluster.NodeID(n.ID)], Away: n.Away, Draining: n.Draining,
		})
		delete(up, cluster.NodeID(n.ID))
	}
	delete(up, p.cluster.ID())
	for id, isUp := range up {
		out = append(out, blobsync.Node{ID: blobsync.NodeID(id), Up: isUp})
	}
	return out
}

// blobSource implements blobsync.Source with a backup.
type blobSource struct{ *backup.Target }

func (s blobSource) ReadBlob(ctx context.Context, d digest.Digest, w io.Writer) error {
	err := s.Target.ReadBlob(ctx, d, w)
	if errors.Is(err, backup.ErrDamaged) {
		return &blobsync.DamagedError{Digest: d}
	}
	return err
}
