package images

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/model"
	"pier/internal/oci"
)

const (
	// maxNames limits how many tags of one image are read.
	maxNames = 100
	// maxOtherTags limits Move.OtherTags.
	maxOtherTags = 10
	// recentMoves is how far back in the history of each tag Catalog.Previous looks.
	recentMoves = 6
)

// Viewer decides what a client may see in lists. The digests of deleted and replaced images are shown only to clients
// that may push, because anyone who knows such a digest can still pull the image.
type Viewer interface {
	MayPull(repo oci.Repo) bool
	MayPush(repo oci.Repo) bool
	// SeesInUse reports whether the client may learn which images are in use.
	SeesInUse() bool
	// HidesTag reports whether the name of a tag would reveal a digest that the client must not learn.
	HidesTag(repo oci.Repo, tag oci.Tag) bool
	// EachRepository visits the repositories that match a pattern and that the client may pull, sorted by name. It
	// starts after the given name, and stops when visit returns false or an error.
	EachRepository(ctx context.Context, pattern, after string, visit func(oci.Repo) (bool, error)) error
}

// Records lists the queries that a Catalog passes on unchanged. See fsm.State for their results and errors.
type Records interface {
	Access() (fsm.Access, error)
	Blob(name oci.Repo, d digest.Digest) (model.Blob, error)
	LastBackup() time.Time
	ListedRepos(names ...oci.Repo) ([]fsm.ListedRepo, error)
	Manifest(name oci.Repo, d digest.Digest) (fsm.Manifest, error)
	MatchingPolicies(name string) ([]fsm.PolicyUse, error)
	MirroredUsage(policyKey string) (int64, error)
	PoliciesOf(r oci.Repo) (applied []fsm.PolicyUse, rules fsm.Policy, err error)
	Readme(name oci.Repo) (string, error)
	RepoInfo(name oci.Repo) (fsm.RepoInfo, error)
	ResolveTag(name oci.Repo, tag oci.Tag) (digest.Digest, error)
	StatManifest(name oci.Repo, d digest.Digest) (fsm.ManifestInfo, error)
}

// Catalog answers the queries behind lists and pages. It reads this node's state without waiting for newer changes.
// Callers of a method that takes a repository must have checked that the client may pull it. In addition to their
// documented errors, the methods fail if the state can't be read. A Catalog is safe for concurrent use.
type Catalog struct {
	Records
	state     *fsm.State
	inspector *inspect.Reader
	builds    *Builds
}

// Moves calls fsm.State.History.
func (c *Catalog) Moves(name oci.Repo, tag oci.Tag, limit int) ([]fsm.Move, error) {
	return c.state.History(name, tag, limit)
}

// Usage returns the images of a repository that are in use, as far as the viewer may know. It returns the errors of
// ReadUsageIn.
func (c *Catalog) Usage(viewer Viewer, repo oci.Repo) (Usage, error) {
	if !viewer.SeesInUse() {
		return Usage{}, nil
	}
	return ReadUsageIn(c.state, repo)
}

// InUseLists returns the reported lists of running images.
func (c *Catalog) InUseLists() ([]InUseList, error) { return InUseLists(c.state) }

// CompleteDigest expands an abbreviated digest. It returns fsm.ErrManifestUnknown if nothing that the viewer may see
// matches, and a *RequestError if several digests match.
func (c *Catalog) CompleteDigest(viewer Viewer, repo oci.Repo, short fsm.ShortDigest) (digest.Digest, error) {
	found, err := c.state.CompleteDigest(repo, short, viewer.MayPush(repo))
	switch {
	case err != nil:
		return "", err
	case len(found) == 0:
		return "", fsm.ErrManifestUnknown
	case len(found) > 1:
		return "", refuse(Conflict, "several digests begin with these digits; use the whole digest")
	}
	return found[0], nil
}

// Lookup returns the digest of the manifest that ref names. If the manifest doesn't exist, the error satisfies
// IsUnknown.
func (c *Catalog) Lookup(ref Reference) (digest.Digest, error) {
	return ref.digestIn(c.state)
}

// Has reports whether ref names an image. The answer is true if the state can't be read.
func (c *Catalog) Has(ref Reference) bool {
	_, err := c.Lookup(ref)
	return !IsUnknown(err)
}

// Names returns up to 100 tags of an image, the most specific first: 1.2.3 comes before 1.2, which comes before latest.
// Tags that are named after a digest come last. Names returns nil if the tags can't be read.
func (c *Catalog) Names(repo oci.Repo, d digest.Digest) []string {
	tags, err := c.state.TagsOf(repo, d, maxNames)
	if err != nil {
		return nil
	}

	names := make([]string, 0, len(tags))
	for _, tag := range tags {
		names = append(names, string(tag))
	}

	digestsIn := func(name string) int {
		if inspect.IsDigestTag(oci.Tag(name)) {
			return 1
		}
		return 0
	}

	slices.SortStableFunc(names, func(a, b string) int {
		return cmp.Or(
			cmp.Compare(digestsIn(a), digestsIn(b)),
			cmp.Compare(strings.Count(a, "latest"), strings.Count(b, "latest")),
			cmp.Compare(strings.Count(b, "."), strings.Count(a, ".")),
			cmp.Compare(len(b), len(a)),
		)
	})
	return names
}

// ListedNames returns those of an image's Names that everyone who may pull can see; see ListsTag.
func (c *Catalog) ListedNames(repo oci.Repo, d digest.Digest) []string {
	return slices.DeleteFunc(c.Names(repo, d), func(name string) bool { return !c.ListsTag(repo, oci.Tag(name)) })
}

// Move is one entry in the history of a tag, with the current status of the image that the tag was moved to.
type Move struct {
	fsm.Move
	// Until is when garbage collection may remove the image. It is zero while something refers to the image.
	Until time.Time
	// Gone reports that the image was removed, so that the tag can't be rolled back to it.
	Gone bool
	// OtherTags lists up to ten other tags that point at the image now.
	OtherTags []string
}

// History returns the last n moves of a tag, newest first. It returns fsm.ErrManifestUnknown if the tag has no history.
func (c *Catalog) History(repo oci.Repo, tag oci.Tag, n int) ([]Move, error) {
	return c.HistoryPage(repo, tag, 0, n)
}

// HistoryPage is like History, but leaves out the newest skip entries.
func (c *Catalog) HistoryPage(repo oci.Repo, tag oci.Tag, skip, n int) ([]Move, error) {
	stored, err := c.state.History(repo, tag, skip+n)
	if err != nil {
		return nil, err
	}
	if len(stored) == 0 {
		return nil, fsm.ErrManifestUnknown
	}

	stored = stored[min(skip, len(stored)):]
	moves := make([]Move, len(stored))
	for i, move := range stored {
		moves[i].Move = move
		if move.Digest == "" {
			continue // This move deleted the tag.
		}

		moves[i].Until, err = c.state.KeptUntil(repo, move.Digest)
		moves[i].Gone = errors.Is(err, fsm.ErrManifestUnknown)
		moves[i].OtherTags = c.otherTags(repo, move.Digest, tag)
	}
	return moves, nil
}

func (c *Catalog) otherTags(repo oci.Repo, d digest.Digest, except oci.Tag) []string {
	tags, _ := c.state.TagsOf(repo, d, maxOtherTags+1) // A history is still useful without the other tags.

	var others []string
	for _, tag := range tags {
		if tag != except && len(others) < maxOtherTags {
			others = append(others, string(tag))
		}
	}
	return others
}

// Previous returns the image that d replaced: the most recent other image that any of the tags pointed at. It returns
// "" if the recent history of the tags has no other image.
func (c *Catalog) Previous(repo oci.Repo, d digest.Digest, tags []string) digest.Digest {
	isOtherImage := func(move fsm.Move) bool { return move.Digest != "" && move.Digest != d }

	var previous fsm.Move
	for _, tag := range tags {
		moves, err := c.state.History(repo, oci.Tag(tag), recentMoves)
		if err != nil {
			continue
		}

		i := slices.IndexFunc(moves, isOtherImage)
		if i >= 0 && moves[i].Time.After(previous.Time) {
			previous = moves[i]
		}
	}
	return previous.Digest
}

// Subject returns the image that the manifest d is attached to, whether by its subject field, by its tag, or as an
// attestation in an index. It returns "" if the repository has no such image.
func (c *Catalog) Subject(viewer Viewer, repo oci.Repo, d digest.Digest, manifest inspect.Manifest) digest.Digest {
	subject := manifest.Subject.Digest

	for _, name := range c.Names(repo, d) {
		named, isAttachment := fsm.SubjectOfTag(oci.Tag(name))
		if subject == "" && isAttachment && !viewer.HidesTag(repo, oci.Tag(name)) {
			subject = named
		}
	}

	if subject == "" && manifest.Kind() == inspect.KindFile {
		index, err := c.state.NewestParent(repo, d)
		if err == nil && len(c.Names(repo, index)) > 0 {
			subject = index
		}
	}

	if !c.inspector.Has(repo, subject) {
		return ""
	}
	return subject
}

// Description returns the description of a repository. Unless one has been set, the text comes from the image tagged
// latest or else from the newest image, and is empty if that image has no description or can't be read.
func (c *Catalog) Description(ctx context.Context, repo oci.Repo) string {
	if info, err := c.state.RepoInfo(repo); err == nil && info.Description != "" {
		return info.Description
	}

	if d, err := c.state.ResolveTag(repo, "latest"); err == nil && !c.IsBuildCache(repo, d) {
		return c.inspector.ForDisplay(ctx, repo).Description(ctx, d)
	}

	newest, err := c.NewestImage(ctx, repo)
	if err != nil || newest == nil {
		return ""
	}
	return c.inspector.ForDisplay(ctx, repo).Description(ctx, newest.Digest)
}

// RevealsOldDigest reports whether an event could give away the digest of an image that was replaced or deleted.
// Callers who may only pull must not see such events.
func RevealsOldDigest(state *fsm.State, e fsm.Event) bool {
	switch {
	case inspect.IsDigestTag(e.Tag) && e.Type == fsm.EventTagDeleted:
		return true // The name of the tag contains the digest of an image.
	case e.Digest == "":
		return false
	case e.Subject != "" && !state.IsTagged(e.Repo, imageOf(state, e.Repo, e.Subject)):
		return true
	case e.Tag == "" && e.Type != fsm.EventVulnerable:
		// The event is about a referrer, which has no tag and is visible for as long as it exists.
		_, err := state.StatManifest(e.Repo, e.Digest)
		return err != nil
	}
	return !state.IsTagged(e.Repo, e.Digest)
}
