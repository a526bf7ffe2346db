package mirror

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/images"
	"pier/images/remote"
	"pier/images/transfer"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

const (
	// maxFailures is how many entries each list in a Progress can have.
	maxFailures = 100
	// maxOutages is how many images in a row may fail with an outage of the whole upstream before a run gives up.
	maxOutages = 16
)

// Progress describes a sync run, while it is in progress or afterwards. The state stores it as JSON.
type Progress struct {
	Began        time.Time `json:"Began"`
	Repositories int       `json:"Repositories"`
	// Tags counts the selected tags that the upstream has listed so far. A repository that can't be listed counts as one
	// tag, and so does a referrer that can't be copied.
	Tags int `json:"Tags"`
	// Done counts the tags that have been processed. Of those, Changed were added or moved, and Failed couldn't be copied.
	Done    int `json:"Done"`
	Changed int `json:"Changed"`
	Failed  int `json:"Failed"`
	// Bytes is the total size of the downloaded layers.
	Bytes int64 `json:"Bytes"`
	// Failures lists up to 100 of the failed images.
	Failures []Failure `json:"Failures"`
	// Notes lists up to 100 omissions that aren't failures, and MoreNotes counts the rest. Both are set at the end.
	Notes     []transfer.Note `json:"Notes,omitempty"`
	MoreNotes int             `json:"MoreNotes,omitempty"`
	// Collisions lists up to 100 repositories that were skipped because clients have already pushed to a repository of
	// the same name.
	Collisions []oci.Repo `json:"Collisions"`
	// Error explains why the run ended early. It is empty otherwise.
	Error string `json:"Error"`
}

// Failure describes something that a sync run could not copy.
type Failure struct {
	// Image is REPOSITORY:TAG, REPOSITORY@DIGEST, or only REPOSITORY.
	Image  string `json:"Image"`
	Reason string `json:"Reason"`
}

// syncRun is a single run of a scheduled sync, which copies everything that an upstream's settings select.
// transfer.Sync does the copying; the run tells it which repositories and tags exist, and tracks the progress.
type syncRun struct {
	*bridge
	stop      context.CancelCauseFunc
	unmatched *unmatchedPatterns

	mu            sync.Mutex
	progress      Progress
	extraFailures int                    // failed repositories and referrers, which snapshot adds to Progress.Tags
	counted       map[digest.Digest]bool // the blobs that Progress.Bytes includes
	outages       int                    // how many images in a row have failed with an outage
	retry         bool                   // A failure may be temporary, so the next run should start soon.

	listed map[images.Reference][]digest.Digest // the referrers of each image at the upstream
}

func (m *Mirror) newSyncRun(upstream *client) *syncRun {
	s := &syncRun{
		bridge:    m.newBridge(upstream),
		unmatched: newUnmatchedPatterns(upstream.Upstream),
		progress:  Progress{Began: time.Now().UTC()},
		counted:   make(map[digest.Digest]bool),
		listed:    make(map[images.Reference][]digest.Digest),
	}
	s.onDownload = s.recordDownload
	return s
}

// run carries out the sync run, and returns its final progress.
func (s *syncRun) run(ctx context.Context) Progress {
	ctx, s.stop = context.WithCancelCause(remote.InBackground(ctx))
	defer s.stop(nil)

	result, err := transfer.Sync(ctx, s, s.bridge, transfer.SyncOptions{
		Tags:      s.upstream.Tags,
		Platforms: s.upstream.Platforms,
		Skipped:   &s.upstream.skipped,
		InUse:     s.entriesInUse,
		DryRun:    s.dryRun,
		Progress:  s.recordCounts,
		Finished:  s.recordOutcome,
	})

	for image, referrers := range s.listed {
		if ctx.Err() != nil {
			break
		}
		if err := s.m.cfg.Images.Scans.RemoveReplaced(ctx, s.upstream.caller(), image, referrers); err != nil {
			s.m.cfg.Logger.Warn("can't remove replaced scan results", "repository", image.Repo, "err", err)
		}
	}

	if !s.dryRun {
		s.noteBlockedTags(ctx, &result)
	}

	// A run that has ended early may not have seen all repositories. These notes come first, so that they are listed.
	if err == nil {
		result.Notes = append(s.unmatched.notes(), result.Notes...)
	}

	s.recordEnd(result, err)
	return s.snapshot()
}

func (s *syncRun) recordEnd(result transfer.Result, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	listed := min(len(result.Notes), maxFailures)
	s.progress.Notes = result.Notes[:listed]
	s.progress.MoreNotes = result.MoreNotes + len(result.Notes) - listed

	if err != nil {
		s.progress.Error = err.Error()
		s.retry = true
	}
}

// Repositories returns the local names of the repositories to sync, and records those that collide with pushed ones.
func (s *syncRun) Repositories(ctx context.Context) ([]string, error) {
	candidates, err := s.candidates(ctx)
	if err != nil {
		return nil, err
	}

	u := s.upstream.Upstream
	all := s.m.Upstreams().With(u) // A dry run uses settings that aren't stored yet.

	var names []string
	var collisions []oci.Repo
	for _, name := range candidates {
		if owner, _ := all.Covering(name); owner.Name != u.Name || !u.selects(u.Ahead, name) {
			continue
		}

		info, err := s.m.cfg.State.RepoInfo(name)
		if err == nil && info.Upstream != u.Name {
			collisions = append(collisions, name)
			s.unmatched.recordRepository(name)
			continue
		}
		names = append(names, string(name))
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	s.progress.Repositories = len(names)
	s.progress.Collisions = collisions[:min(len(collisions), maxFailures)]
	return names, nil
}

// candidates returns the sorted local names of the repositories that the "ahead" patterns might select. It reads the
// upstream's catalog only if a pattern has a wildcard.
func (s *syncRun) candidates(ctx context.Context) ([]oci.Repo, error) {
	u := s.upstream

	var names []oci.Repo
	for _, text := range u.Ahead {
		withoutPrefix, _ := below(u.As, u.resolvePattern(text))
		if name, ok := u.localName(remote.Name(u.Name).Expand(withoutPrefix)); ok {
			names = append(names, name)
		}
	}

	if hasWildcards := len(names) < len(u.Ahead); hasWildcards {
		catalog, err := u.registry.Catalog(ctx)
		if remote.IsUnsupported(err) {
			return nil, fmt.Errorf(`%s doesn't list its repositories for this user; name each of them in the "ahead" setting`,
				u.Name)
		}
		if err != nil {
			return nil, err
		}

		for _, remoteName := range catalog {
			if name, ok := u.localName(remoteName); ok {
				names = append(names, name)
			}
		}
	}

	slices.Sort(names)
	return slices.Compact(names), nil
}

// Images lists the tags that a repository has at the upstream.
func (s *syncRun) Images(ctx context.Context, repo string) ([]transfer.Image, error) {
	tags, err := s.repository(repo).tagsToSync(ctx)

	// A repository from the catalog may simply have no tags, but one that the settings name has to exist.
	if errors.Is(err, remote.ErrNotFound) && !s.namesLiterally(oci.Repo(repo)) {
		return nil, fs.ErrNotExist
	}

	listed := transfer.ImagesOfTags(tags)
	s.unmatched.recordListing(oci.Repo(repo), listed, err)
	return listed, err
}

// tagsToSync lists the tags at the upstream. Only administrators see the result of a sync, so the error says if the
// repository is private. Otherwise a migration would seem complete without it.
func (r *Repository) tagsToSync(ctx context.Context) ([]oci.Tag, error) {
	tags, err := r.viewer().Tags(ctx, r.remoteName())
	isUnseen := errors.Is(err, remote.ErrNotFound) || (err == nil && len(tags) == 0)
	if !isUnseen || !r.hidesAccount() {
		return tags, err
	}

	hidden, err := r.upstream.registry.Tags(ctx, r.remoteName())
	if len(hidden) > 0 {
		return nil, errPrivate
	}
	return nil, err
}

// Referrers lists the referrers that an image has at the upstream, and remembers them for the end of the run.
func (s *syncRun) Referrers(ctx context.Context, repo string, subject digest.Digest) ([]digest.Digest, error) {
	referrers, err := s.bridge.Referrers(ctx, repo, subject)
	if err != nil || len(referrers) == 0 || s.dryRun {
		return referrers, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	s.listed[images.Reference{Repo: oci.Repo(repo), Digest: subject}] = slices.Clone(referrers)
	return referrers, nil
}

// namesLiterally reports whether an "ahead" pattern without wildcards selects the repository.
func (s *syncRun) namesLiterally(repo oci.Repo) bool {
	return slices.ContainsFunc(s.upstream.Ahead, func(text string) bool {
		return pattern.Pattern(text).IsLiteral() && s.upstream.selects([]string{text}, repo)
	})
}

// snapshot returns a copy of the current progress.
func (s *syncRun) snapshot() Progress {
	s.mu.Lock()
	defer s.mu.Unlock()

	p := s.progress
	p.Tags += s.extraFailures
	p.Collisions = slices.Clone(p.Collisions)
	p.Failures = slices.Clone(p.Failures)
	slices.SortFunc(p.Failures, func(a, b Failure) int { return strings.Compare(a.Image, b.Image) })
	return p
}

func (s *syncRun) recordCounts(result transfer.Result) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.progress.Tags = result.Images
	s.progress.Changed = result.Added + result.Moved
	s.progress.Failed = result.Failed
}

func (s *syncRun) recordDownload(b model.Blob) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if !s.counted[b.Digest] {
		s.counted[b.Digest] = true
		s.progress.Bytes += b.Size
	}
}

// recordOutcome counts a finished image. It ends the run if the upstream stays down.
func (s *syncRun) recordOutcome(outcome transfer.Outcome) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.progress.Done++
	if !outcome.Selected {
		s.extraFailures++
	}
	if outcome.Err != nil {
		s.recordFailure(outcome.Name, outcome.Err)
	}

	if errors.Is(outcome.Err, remote.ErrReferrersUnknown) {
		return // The upstream may still deliver images.
	}

	failure, fromUpstream := errors.AsType[*remote.Error](outcome.Err)
	if !fromUpstream || !failure.WholeRegistry {
		s.outages = 0
		return
	}

	s.outages++
	if s.outages == maxOutages {
		s.stop(failure)
	}
}

// recordFailure lists a failed image, and notes whether an early retry could help. The caller holds mu.
func (s *syncRun) recordFailure(image string, err error) {
	reason := err.Error()
	temporary := errors.Is(err, model.ErrUnavailable)

	if failure, ok := errors.AsType[*remote.Error](err); ok {
		reason = failure.Upstream + ": " + failure.Reason
		temporary = failure.Outage
	}

	if temporary {
		s.retry = true
	}
	if len(s.progress.Failures) < maxFailures {
		s.progress.Failures = append(s.progress.Failures, Failure{Image: image, Reason: reason})
	}
}
