package images

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/report"
	"pier/internal/model"
	"pier/internal/oci"
)

// LiveAfterPull is how long a pull keeps an image live.
const LiveAfterPull = 30 * 24 * time.Hour

// Liveness says which images of one repository are live: those that have a tag, are in use, or have been pulled within
// LiveAfterPull. Scans, searches, the overview and the events about findings all cover these images. The reads of a
// scan aren't pulls, so scanning an image doesn't keep it live.
type Liveness struct {
	Usage
	// IgnoresPulls leaves only the images that have a tag or are in use.
	IgnoresPulls bool

	state     *fsm.State
	inspector *inspect.Reader
	repo      oci.Repo
	since     time.Time // Later pulls count.
}

// LivenessIn looks up the images that the lists report in a repository. It fails only if the state can't be read.
func LivenessIn(state *fsm.State, inspector *inspect.Reader, lists []InUseList, repo oci.Repo) (Liveness, error) {
	usage, err := UsageIn(state, lists, repo)
	since := time.Now().Add(-LiveAfterPull)
	return Liveness{Usage: usage, state: state, inspector: inspector, repo: repo, since: since}, err
}

// PulledUntil returns until when its last pull keeps a manifest live, or the zero time if no pull does.
func (l Liveness) PulledUntil(d digest.Digest) time.Time {
	if l.IgnoresPulls {
		return time.Time{}
	}

	info, _ := l.state.StatManifest(l.repo, d) // A manifest that can't be read can't be pulled either.
	if !info.Pulled.After(l.since) {
		return time.Time{}
	}
	return info.Pulled.Add(LiveAfterPull)
}

func (l Liveness) isPulled(d digest.Digest) bool { return !l.PulledUntil(d).IsZero() }

// isWanted reports whether a manifest itself is in use, or has been pulled recently.
func (l Liveness) isWanted(d digest.Digest) bool { return l.names(l.repo, d) || l.isPulled(d) }

// UntaggedImages iterates over the live images that no tag leads to, sorted by digest, and starting after a digest,
// which may be empty. It yields an error if ctx ends or the state can't be read.
func (l Liveness) UntaggedImages(ctx context.Context, after digest.Digest) iter.Seq2[digest.Digest, error] {
	return func(yield func(digest.Digest, error) bool) {
		candidates, err := l.candidates()
		if err != nil {
			yield("", err)
			return
		}

		for _, d := range candidates {
			if err := ctx.Err(); err != nil {
				yield("", err)
				return
			}
			if d > after && l.isUntaggedImage(ctx, d) && !yield(d, nil) {
				return
			}
		}
	}
}

// candidates returns the sorted digests that may be untagged live images.
func (l Liveness) candidates() ([]digest.Digest, error) {
	var digests []digest.Digest
	for _, list := range l.lists {
		digests = append(digests, list.Digests[l.repo]...)
	}
	for target := range l.tagged {
		digests = append(digests, target.Digest)
	}

	if !l.IgnoresPulls {
		for d, err := range l.state.PulledWithoutTag(l.repo, l.since) {
			if err != nil {
				return nil, err
			}
			digests = append(digests, d)
		}
	}

	slices.Sort(digests)
	return slices.Compact(digests), nil
}

// isUntaggedImage reports whether a manifest is live without a tag, and isn't just a part of another live image. A
// client that pulls an image also pulls one of its platforms, and perhaps its signatures.
func (l Liveness) isUntaggedImage(ctx context.Context, d digest.Digest) bool {
	if !l.isWanted(d) || !l.inspector.Has(l.repo, d) || l.state.IsTagged(l.repo, d) {
		return false
	}

	// If some indexes are missing, the platform is covered twice rather than not at all.
	indexes, _ := l.state.IndexesOf(l.repo, d, fsm.MaxIndexes)
	if slices.ContainsFunc(indexes, l.isWanted) {
		return false
	}
	return l.names(l.repo, d) || !l.inspector.Inspect(ctx, l.repo).IsArtifact(d)
}

// countIdle returns how many of the images that Catalog.Untagged lists aren't live.
func (c *Catalog) countIdle(ctx context.Context, live Liveness) (int, error) {
	idle := 0
	for image, err := range c.state.AllUntagged(live.repo) {
		if errors.Is(err, model.ErrNeedsUpgrade) {
			break // The state has no records of untagged images yet.
		}
		if err != nil {
			return 0, err
		}

		isPart := false
		if !image.IsCovered {
			isPart, err = c.belongsToOtherImage(ctx, live.repo, image.Digest)
		}
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return 0, err
		}

		if !isPart && !live.isWanted(image.Digest) {
			idle++
		}
	}
	return idle, nil
}

// SearchScope returns the scope of a search among the live images, or only among those in use. It fails only if the
// state can't be read.
func (c *Catalog) SearchScope(viewer Viewer, onlyInUse bool) (report.Scope, error) {
	lists, err := InUseLists(c.state)
	if err != nil {
		return nil, err
	}
	if !viewer.SeesInUse() {
		lists = nil
	}

	return func(repo oci.Repo) (report.RepositoryScope, error) {
		live, err := LivenessIn(c.state, c.inspector, lists, repo)
		live.IgnoresPulls = onlyInUse
		return searchScope{Liveness: live, catalog: c, showsUntagged: viewer.MayPush(repo)}, err
	}, nil
}

// searchScope implements report.RepositoryScope. A search that ignores pulls is one for the images in use.
type searchScope struct {
	Liveness
	catalog       *Catalog
	showsUntagged bool
}

func (s searchScope) IncludesTagged(d digest.Digest) bool {
	return !s.IgnoresPulls || len(s.Of(s.repo, "", d)) > 0
}

func (s searchScope) ShowsUntagged() bool { return s.showsUntagged }

func (s searchScope) CountIdle(ctx context.Context) (int, error) {
	if s.IgnoresPulls {
		return 0, nil
	}
	return s.catalog.countIdle(ctx, s.Liveness)
}
