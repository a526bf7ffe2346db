package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/images/remote"
	"pier/internal/model"
	"pier/internal/oci"
)

// PendingUpdate is a tag that has moved at the upstream, but keeps its old image in Pier until the upstream's delay has
// passed. The first pull or sync run after that applies the update. A PendingUpdate is stored in the replicated state
// as JSON.
type PendingUpdate struct {
	Upstream string   `json:"upstream"`
	Repo     oci.Repo `json:"repo"`
	Tag      oci.Tag  `json:"tag"`
	// From is the image that the tag keeps during the delay. Version 0.1.0 didn't record it.
	From digest.Digest `json:"from,omitempty"`
	// To is the tag's new image at the upstream, and Since is when Pier first saw the tag point at it.
	To    digest.Digest `json:"to"`
	Since time.Time     `json:"since"`
}

func (u PendingUpdate) reference() string {
	return string(u.Repo) + ":" + string(u.Tag)
}

// PendingUpdates keeps track of delayed tag updates in the replicated state. It is safe for concurrent use.
type PendingUpdates struct{ m *Mirror }

// documentOf returns the name of the fsm.Document that stores a tag's pending update. The name is a hash, because a
// repository name and a tag together can be too long.
func documentOf(repo oci.Repo, tag oci.Tag) string {
	return digest.FromString(string(repo) + ":" + string(tag)).Encoded()
}

func (p *PendingUpdates) find(repo oci.Repo, tag oci.Tag) (update PendingUpdate, found bool, err error) {
	document, found, err := p.m.cfg.State.Document(fsm.KindWaiting, documentOf(repo, tag))
	if !found {
		return PendingUpdate{}, false, err
	}

	err = json.Unmarshal(document.Body, &update)
	return update, true, err
}

// hold decides whether a tag must stay at its last image, now that the upstream's tag points at next. It also records
// the pending update. The delay restarts whenever the upstream's tag changes, so an image that is withdrawn during the
// delay never gets the tag in Pier. New tags and attachment tags, such as signatures, aren't delayed. A tag that was
// deleted in Pier isn't new.
func (p *PendingUpdates) hold(ctx context.Context, r *Repository, move tagMove, next digest.Digest) (verdict, error) {
	follow := verdict{image: next}
	delay := r.upstream.Delay
	if delay == 0 || inspect.IsAttachmentTag(move.tag) {
		return follow, nil
	}
	if next == move.from {
		return follow, p.forget(ctx, r.name, move.tag)
	}

	update, isPending, err := p.find(r.name, move.tag)
	if err != nil {
		return verdict{}, err
	}

	deleted, err := p.m.cfg.State.DeletedImage(r.name, move.tag)
	if err != nil {
		return verdict{}, err
	}

	last := cmp.Or(move.from, deleted, update.From)
	isNewTag := last == "" && !isPending
	if isNewTag || next == last {
		return follow, p.forget(ctx, r.name, move.tag)
	}

	// A start time far in the future comes from a wrong clock, and is replaced.
	isSameUpdate := update.To == next && update.Upstream == r.Upstream()
	if isSameUpdate && time.Until(update.Since) < delay {
		if remaining := delay - time.Since(update.Since); remaining > 0 {
			return verdict{image: last, delay: remaining}, nil
		}
		return follow, nil
	}

	update = PendingUpdate{Upstream: r.Upstream(), Repo: r.name, Tag: move.tag, From: last, To: next}
	return verdict{image: last, delay: delay}, p.record(ctx, r, update)
}

// record stores a pending update, and starts its delay.
func (p *PendingUpdates) record(ctx context.Context, r *Repository, update PendingUpdate) error {
	update.Since = time.Now().UTC()
	body, err := json.Marshal(update)
	if err != nil {
		return err
	}

	if err := p.m.cfg.Blobs.EnsureClusterSpace(ctx, 0); err != nil {
		return err
	}

	document := fsm.Document{Kind: fsm.KindWaiting, Name: documentOf(update.Repo, update.Tag), Body: body}
	_, err = p.m.cfg.Images.Log.Propose(ctx, r.upstream.caller(), fsm.PutDocument{Document: document, Overwrite: true})
	return err
}

// finish removes a tag's pending update if the tag has just moved to that update's image.
func (p *PendingUpdates) finish(ctx context.Context, repo oci.Repo, tag oci.Tag, image digest.Digest) error {
	update, _, err := p.find(repo, tag)
	if err != nil || update.To != image {
		return err
	}
	return p.forget(ctx, repo, tag)
}

// forget removes a tag's pending update, if it has one.
func (p *PendingUpdates) forget(ctx context.Context, repo oci.Repo, tag oci.Tag) error {
	if _, found, err := p.find(repo, tag); !found {
		return err
	}

	_, err := p.m.cfg.Log.Propose(ctx, fsm.DeleteDocument{Kind: fsm.KindWaiting, Name: documentOf(repo, tag)})
	if errors.Is(err, fsm.ErrDocumentUnknown) {
		return nil
	}
	return err
}

// List returns the pending updates of an upstream, oldest first. It fails only if this node's state can't be read.
func (p *PendingUpdates) List(upstream string) ([]PendingUpdate, error) {
	documents, err := p.m.cfg.State.Documents(fsm.KindWaiting)
	if err != nil {
		return nil, err
	}

	var updates []PendingUpdate
	for _, document := range documents {
		var update PendingUpdate
		if err := json.Unmarshal(document.Body, &update); err == nil && update.Upstream == upstream {
			updates = append(updates, update)
		}
	}

	slices.SortFunc(updates, func(a, b PendingUpdate) int {
		return cmp.Or(a.Since.Compare(b.Since), strings.Compare(a.reference(), b.reference()))
	})
	return updates, nil
}

// Accept applies a tag's pending update at once, and returns the update. The digest of the new image must begin with
// expected, which may be empty. That protects a caller who has reviewed an image from accepting a newer one.
//
// Accept fails with ErrNotWaiting if the tag has no pending update, with a *model.SettingError if the digest differs,
// with a *remote.Error if the image can't be fetched, or with an error of images.Gate.ProposeContent. The update stays
// pending if a release gate refuses it.
func (p *PendingUpdates) Accept(
	ctx context.Context, caller propose.Caller, repo oci.Repo, tag oci.Tag, expected digest.Digest,
) (PendingUpdate, error) {
	if _, err := p.m.cfg.Images.Log.Wait(ctx, caller, propose.Latest); err != nil {
		return PendingUpdate{}, err
	}

	r := p.m.Repository(repo)
	if r == nil {
		return PendingUpdate{}, ErrNotWaiting
	}

	update, found, err := p.findOrDiscover(ctx, r, tag)
	if err != nil || !found {
		return update, errors.Join(err, ErrNotWaiting)
	}
	if !strings.HasPrefix(update.To.String(), expected.String()) {
		return update, model.InvalidSetting("", "the tag's pending update is for another image: %s", update.To)
	}

	current, _ := p.m.cfg.State.ResolveTag(repo, tag)
	err = r.cacheManifest(remote.InBackground(ctx), update.To, tagMove{tag: tag, from: current})
	if errors.Is(err, remote.ErrNotFound) {
		failure := r.failure("the registry no longer has the image " + update.To.String())
		failure.Status = http.StatusNotFound
		return update, failure
	}
	if err != nil {
		return update, err
	}

	return update, p.forget(ctx, repo, tag)
}

// findOrDiscover is like find, but queries the upstream if a cached tag has no pending update. Pier doesn't know that a
// tag has moved until someone asks for the tag.
func (p *PendingUpdates) findOrDiscover(ctx context.Context, r *Repository, tag oci.Tag) (PendingUpdate, bool, error) {
	update, found, err := p.find(r.name, tag)
	if found || err != nil {
		return update, found, err
	}

	if _, err := p.m.cfg.State.ResolveTag(r.name, tag); err == nil {
		r.resolveAsOwner(remote.InBackground(ctx), resolveRequest{Repo: r.name, Tag: tag})
	}
	return p.find(r.name, tag)
}
