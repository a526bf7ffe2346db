package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images"
	"pier/images/remote"
	"pier/internal/model"
)

// PendingUpdate is a tag that has moved at an upstream with a delay, and still has its old image here.
type PendingUpdate struct {
	Upstream string        `json:"upstream"`
	Repo     fsm.Repo      `json:"repo"`
	Tag      fsm.Tag       `json:"tag"`
	To       digest.Digest `json:"to"`
	// Since is when Pier first saw the tag point at To. The move is made at the first pull after the upstream's delay.
	Since time.Time `json:"since"`
}

// PendingUpdates keeps the waiting moves in the state.
type PendingUpdates struct{ m *Mirror }

// documentOf returns the name of a move's document. A repository and a tag together can be too long for a name.
func documentOf(repo fsm.Repo, tag fsm.Tag) string {
	return digest.FromString(string(repo) + ":" + string(tag)).Encoded()
}

func (v *PendingUpdates) find(repo fsm.Repo, tag fsm.Tag) (move PendingUpdate, found bool, err error) {
	d, found, err := v.m.cfg.State.Document(fsm.KindWaiting, documentOf(repo, tag))
	if found {
		err = json.Unmarshal(d.Body, &move)
	}
	return move, found, err
}

// hold returns how much longer a tag must stay at current, although the upstream has it at next. The wait begins again
// whenever the upstream's tag changes, so an image that was taken back never arrives. New tags don't wait, and neither
// do signatures.
func (v *PendingUpdates) hold(ctx context.Context, c *Repository, tag fsm.Tag, current, next digest.Digest) (time.Duration, error) {
	if _, attached := fsm.SubjectOfTag(tag); c.upstream.Delay == 0 || current == "" || attached {
		return 0, nil
	}
	if next == current {
		return 0, v.forget(ctx, c.name, tag)
	}
	move, _, err := v.find(c.name, tag)
	if err != nil {
		return 0, err
	}
	if move.To == next && move.Upstream == c.Upstream() && time.Until(move.Since) < c.upstream.Delay {
		return max(c.upstream.Delay-time.Since(move.Since), 0), nil
	}
	body, err := json.Marshal(PendingUpdate{Upstream: c.Upstream(), Repo: c.name, Tag: tag, To: next, Since: time.Now().UTC()})
	if err != nil {
		return 0, err
	}
	document := fsm.Document{Kind: fsm.KindWaiting, Name: documentOf(c.name, tag), Body: body}
	return c.upstream.Delay, c.propose(ctx, 0, fsm.PutDocument{Document: document, Overwrite: true})
}

// forget removes the waiting move of a tag, if there is one.
func (v *PendingUpdates) forget(ctx context.Context, repo fsm.Repo, tag fsm.Tag) error {
	_, found, err := v.find(repo, tag)
	if found {
		_, err = v.m.cfg.Log.Propose(ctx, fsm.DeleteDocument{Kind: fsm.KindWaiting, Name: documentOf(repo, tag)})
	}
	if errors.Is(err, fsm.ErrDocumentUnknown) {
		return nil
	}
	return err
}

// List returns the waiting moves of an upstream in the local state, the oldest first.
func (v *PendingUpdates) List(upstream string) ([]PendingUpdate, error) {
	documents, err := v.m.cfg.State.Documents(fsm.KindWaiting)
	var all []PendingUpdate
	for _, d := range documents {
		var move PendingUpdate
		if json.Unmarshal(d.Body, &move) == nil && move.Upstream == upstream {
			all = append(all, move)
		}
	}
	slices.SortFunc(all, func(a, b PendingUpdate) int {
		if order := a.Since.Compare(b.Since); order != 0 {
			return order
		}
		return strings.Compare(string(a.Repo)+":"+string(a.Tag), string(b.Repo)+":"+string(b.Tag))
	})
	return all, err
}

// Accept ends the wait of a tag, and moves it to the image that List shows. That image's digest must begin with to,
// since the upstream may have moved the tag again after the caller looked. The error is ErrNotWaiting, a
// *model.SettingError, a *remote.Error, or one of images.GuardedLog.
func (v *PendingUpdates) Accept(
	ctx context.Context, who images.Caller, repo fsm.Repo, tag fsm.Tag, to digest.Digest,
) (PendingUpdate, error) {
	if _, err := v.m.cfg.Images.Log.Wait(ctx, who, images.Latest); err != nil {
		return PendingUpdate{}, err
	}
	c := v.m.Repository(repo)
	if c == nil {
		return PendingUpdate{}, ErrNotWaiting
	}
	move, found, err := v.find(repo, tag)
	if _, unknown := v.m.cfg.State.ResolveTag(repo, tag); err == nil && !found && unknown == nil {
		c.resolveAsOwner(remote.InBackground(ctx), resolveRequest{Repo: repo, Tag: tag}) // no client may have asked since the move
		move, found, err = v.find(repo, tag)
	}
	if err != nil || !found {
		return move, errors.Join(err, ErrNotWaiting)
	}
	if !strings.HasPrefix(move.To.String(), to.String()) {
		return move, &model.SettingError{Err: errors.New("the tag waits for another image now: " + move.To.String())}
	}
	current, _ := v.m.cfg.State.ResolveTag(repo, tag)
	if err = c.cacheManifest(remote.InBackground(ctx), move.To, tagMove{tag, current}); err == remote.ErrNotFound {
		err = &remote.Error{Upstream: c.Upstream(), Status: 404, Reason: "the registry no longer has the image " + move.To.String()}
	}
	if err == nil {
		err = v.forget(ctx, repo, tag)
	}
	return move, err
}
