package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"pier/fsm"
	"pier/images/remote"
	"pier/internal/model"
)

const (
	// reposAtOnce and tagsAtOnce are how many repositories, and how many tags in all of them, are copied at a time.
	reposAtOnce, tagsAtOnce = 4, 8
	// tagBatch is how many tags of a repository are set together, in the order of their age.
	tagBatch = 100
	// maxFailures is how many failures a Progress lists.
	maxFailures = 100
	// maxInARow is how many tags in a row may meet a failure of the whole upstream before a pass ends.
	maxInARow = 2 * tagsAtOnce
)

// Progress describes a pass over the repositories that an upstream copies ahead.
type Progress struct {
	Began        time.Time `json:"Began"`
	Repositories int       `json:"Repositories"`
	// Tags counts the tags that the upstream has listed so far. Done counts those that were looked at. Of those, Changed
	// were set here, and Failed could not be copied. A repository that can't be listed counts as one tag, and so
	// does a referrer that can't be copied.
	Tags     int       `json:"Tags"`
	Done     int       `json:"Done"`
	Changed  int       `json:"Changed"`
	Failed   int       `json:"Failed"`
	Bytes    int64     `json:"Bytes"`    // of the downloaded layers
	Failures []Failure `json:"Failures"` // at most 100
	// Collisions are repositories that were left out because they were pushed here; at most 100.
	Collisions []fsm.Repo `json:"Collisions"`
	// Error says why the pass ended early, or is empty.
	Error string `json:"Error"`
}

// Failure names an image that could not be copied, as REPOSITORY:TAG, REPOSITORY@DIGEST or REPOSITORY.
type Failure struct {
	Image  string `json:"Image"`
	Reason string `json:"Reason"`
}

// syncRun copies all that an upstream's settings select, once.
type syncRun struct {
	m        *Mirror
	upstream *client
	dryRun   bool
	before   syncRecord // of the pass before this one
	places   chan struct{}
	stop     context.CancelCauseFunc

	mu       sync.Mutex
	progress Progress
	counted  map[digest.Digest]bool
	inARow   int
	retry    bool // a failure may go away by itself
}

func (m *Mirror) newSyncRun(upstream *client) *syncRun {
	return &syncRun{
		m: m, upstream: upstream, places: make(chan struct{}, tagsAtOnce), counted: make(map[digest.Digest]bool),
		progress: Progress{Began: time.Now().UTC()},
	}
}

func (p *syncRun) update(change func(*Progress)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change(&p.progress)
}

func (p *syncRun) snapshot() Progress {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := p.progress
	out.Failures, out.Collisions = slices.Clone(out.Failures), slices.Clone(out.Collisions)
	slices.SortFunc(out.Failures, func(a, b Failure) int { return strings.Compare(a.Image, b.Image) })
	return out
}

// run lists all tags first, so that the progress has a total, and then copies them.
func (p *syncRun) run(ctx context.Context) Progress {
	ctx, p.stop = context.WithCancelCause(remote.InBackground(ctx))
	defer p.stop(nil)
	repos, err := p.repositories(ctx)
	if err != nil {
		p.stop(err)
	}
	each := func(do func(int, *Repository)) {
		var group errgroup.Group
		group.SetLimit(reposAtOnce)
		for i, c := range repos {
			if ctx.Err() == nil {
				group.Go(func() error { do(i, c); return nil })
			}
		}
		_ = group.Wait()
	}
	tags := make([][]fsm.Tag, len(repos))
	each(func(i int, c *Repository) { tags[i] = p.list(ctx, c) })
	each(func(i int, c *Repository) { p.copyTags(ctx, c, tags[i]) })
	if err := context.Cause(ctx); err != nil {
		p.update(func(s *Progress) { s.Error, p.retry = err.Error(), true })
	}
	return p.snapshot()
}

// repositories returns the copies that Ahead selects. Only a pattern with * needs the upstream's catalog.
func (p *syncRun) repositories(ctx context.Context) (copies []*Repository, err error) {
	u := p.upstream
	var names []fsm.Repo
	for _, pattern := range u.Ahead {
		if rest, isBelow := below(u.As, pattern); isBelow {
			pattern = rest
		}
		if name, err := fsm.ParseRepo(path.Join(u.As, remote.Name(u.Name).Expand(pattern))); err == nil {
			names = append(names, name)
		}
	}
	if len(names) < len(u.Ahead) {
		all, err := u.registry.Catalog(ctx)
		if failure, _ := err.(*remote.Error); err == remote.ErrNotFound || failure != nil && failure.Status/100 == 4 && !failure.Outage {
			return nil, fmt.Errorf("%s doesn't list its repositories for this login; name each of them in --ahead", u.Name)
		} else if err != nil {
			return nil, err
		}
		for _, name := range all {
			if repo, ok := u.localName(name); ok {
				names = append(names, repo)
			}
		}
	}
	slices.Sort(names)
	others := slices.DeleteFunc(slices.Clone(p.m.Upstreams()), func(o Upstream) bool { return o.Name == u.Name })
	others = append(others, u.Upstream) // a dry run has settings that the state lacks
	for _, name := range slices.Compact(names) {
		if owner, _ := others.Covering(name); owner.Name != u.Name || !u.selects(u.Ahead, name) {
			continue
		}
		if info, err := p.m.cfg.State.RepoInfo(name); err != nil || info.Upstream == u.Name {
			copies = append(copies, &Repository{m: p.m, upstream: u, name: name})
		} else {
			p.update(func(s *Progress) { s.Collisions = append(s.Collisions, name)[:min(len(s.Collisions)+1, maxFailures)] })
		}
	}
	p.update(func(s *Progress) { s.Repositories = len(copies) })
	return copies, nil
}

// list returns the selected tags of a repository: the lowest version first, and tags such as sha256-….sig last.
func (p *syncRun) list(ctx context.Context, c *Repository) []fsm.Tag {
	tags, err := c.upstream.registry.Tags(ctx, c.remoteName())
	// A catalog also has repositories without tags, and distribution answers 404 for those.
	if named := slices.ContainsFunc(c.upstream.Ahead, func(pattern string) bool {
		return !strings.Contains(pattern, "*") && c.upstream.selects([]string{pattern}, c.name)
	}); err != nil && (err != remote.ErrNotFound || named) {
		p.update(func(s *Progress) { s.Tags++ })
		p.finish(ctx, string(c.name), false, err)
		return nil
	}
	tags = slices.DeleteFunc(tags, func(t fsm.Tag) bool {
		return len(c.upstream.Tags) > 0 && !isAttached(t) && !slices.ContainsFunc(c.upstream.Tags, func(pattern string) bool {
			ok, _ := path.Match(pattern, string(t))
			return ok
		})
	})
	slices.SortStableFunc(tags, CompareTags)
	p.update(func(s *Progress) {
		if s.Tags += len(tags); s.Tags > 1_000_000 {
			p.stop(fmt.Errorf("%s has more than %d tags; narrow --ahead or --tags", c.Upstream(), 1_000_000))
		}
	})
	return tags
}

func isAttached(t fsm.Tag) bool {
	_, attached := fsm.SubjectOfTag(t)
	return attached
}

// CompareTags orders versions before other tags, such as latest, and those before attached tags.
func CompareTags(a, b fsm.Tag) int {
	rank := func(t fsm.Tag) (fsm.Version, int) {
		if v, ok := fsm.ParseVersion(t); ok {
			return v, 0
		}
		if isAttached(t) {
			return fsm.Version{}, 2
		}
		return fsm.Version{}, 1
	}
	v, rankA := rank(a)
	w, rankB := rank(b)
	if rankA == 0 && rankB == 0 {
		return v.Compare(w)
	}
	return cmp.Compare(rankA, rankB)
}

// copyTags copies the images of a batch at once, and then sets their tags in the order of the list. That order decides
// the age of tags if their images have equal times, or none.
func (p *syncRun) copyTags(ctx context.Context, c *Repository, tags []fsm.Tag) {
	w := newWalk(c)
	w.count = func(b model.Blob) {
		p.update(func(s *Progress) {
			if !p.counted[b.Digest] {
				s.Bytes, p.counted[b.Digest] = s.Bytes+b.Size, true
			}
		})
	}
	w.broken = func(d digest.Digest, err error) {
		p.update(func(s *Progress) { s.Tags++ })
		p.finish(ctx, string(c.name)+"@"+d.String(), false, err)
	}
	w.dryRun = p.dryRun
	first := slices.IndexFunc(append(tags, ""), func(t fsm.Tag) bool { return t == "" || isAttached(t) })
	for _, part := range [][]fsm.Tag{tags[:first], tags[first:]} {
		for batch := range slices.Chunk(part, tagBatch) {
			pending := make([]pendingTag, len(batch))
			var work sync.WaitGroup
			for i, tag := range batch {
				release, err := acquire(ctx, p.places)
				if err != nil {
					break
				}
				work.Go(func() {
					defer release()
					pending[i] = p.fetchTag(ctx, w, tag)
				})
			}
			work.Wait()
			for _, t := range pending {
				if t.tag != "" && ctx.Err() == nil {
					p.finish(ctx, string(c.name)+":"+string(t.tag), true, w.setTag(ctx, t))
				}
			}
		}
	}
}

// fetchTag copies the image of a tag, and counts the tag as done unless it has to be set.
func (p *syncRun) fetchTag(ctx context.Context, w *walk, tag fsm.Tag) (t pendingTag) {
	var err error
	subject, attached := fsm.SubjectOfTag(tag)
	_, copied := w.done.Load(subject)
	if narrowed := len(w.upstream.Tags)+len(w.upstream.Platforms) > 0; !attached || !narrowed || copied {
		t, err = w.fetchTag(ctx, tag, p.before.notBefore(w.Repository, tag))
	}
	if err == remote.ErrNotFound { // the tag was deleted since the list, or its manifest is missing
		if now, failed := w.upstream.registry.Tags(ctx, w.remoteName()); failed == nil && !slices.Contains(now, tag) {
			err = nil
		}
	}
	if t.tag == "" {
		p.finish(ctx, string(w.name)+":"+string(tag), false, err)
	}
	return t
}

// finish counts a tag. It ends the pass if the upstream limits requests or has gone.
func (p *syncRun) finish(ctx context.Context, image string, changed bool, err error) {
	if ctx.Err() != nil {
		return
	}
	p.update(func(s *Progress) {
		s.Done++
		failure, _ := errors.AsType[*remote.Error](err)
		if p.inARow++; failure == nil || !failure.Outage {
			p.inARow = 0
		} else if p.inARow == maxInARow || failure.Status == http.StatusTooManyRequests {
			p.stop(failure)
		}
		if err == nil && changed {
			s.Changed++
		}
		if err == nil {
			return
		}
		reason := err.Error()
		if failure != nil {
			reason = p.upstream.Name + ": " + failure.Reason
		}
		p.retry = p.retry || errors.Is(err, model.ErrUnavailable) && (failure == nil || failure.Outage)
		if s.Failed++; len(s.Failures) < maxFailures {
			s.Failures = append(s.Failures, Failure{Image: image, Reason: reason})
		}
	})
}
