package admin

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/report"
)

const (
	maxFindText = 200 // bytes
	// maxMatches is how many matches of one image are listed. A page ends when it has matchesPage.
	maxMatches  = 100
	matchesPage = 500
	// findTime is how long a page begins further images. The last image may take findTime too.
	findTime = 4 * time.Second
)

// Finder searches the reports that are attached to images.
type Finder struct {
	state   *fsm.State
	reports *report.Reader
}

func (f Finder) routes() []route { return []route{answer(client.Find, latest(f.Find))} }

// Find returns a page of client.Find. The cursor is the last tag that was searched, as REPOSITORY:TAG.
func (f Finder) Find(ctx context.Context, s *access.Session, in client.FindRequest) (client.Found, error) {
	text := strings.TrimSpace(in.Text)
	if text == "" || len(text) > maxFindText {
		return client.Found{}, apierr.New(400, apierr.Invalid,
			"search for a package such as openssl, or a vulnerability such as CVE-2026-1234")
	}
	selected, err := access.ParsePattern(in.Pattern)
	if err != nil {
		return client.Found{}, err
	}
	q := search{Finder: f, text: text, deadline: time.Now().Add(findTime), found: client.Found{Matches: []client.Match{}}}
	if in.InUse {
		usage, err := images.ReadUsage(f.state)
		if err != nil {
			return q.found, err
		}
		q.usage, q.mayPush = &usage, s.MayPush
	}
	name, tag, _ := strings.Cut(in.After, ":")
	if repo := fsm.Repo(name); repo != "" && selected.Match(name) && s.MayPull(repo) {
		if more, err := q.repository(ctx, repo, tag); !more {
			return q.found, err
		}
	}
	err = s.EachRepository(ctx, in.Pattern, name, func(repo fsm.Repo) (bool, error) {
		return q.repository(ctx, repo, "")
	})
	return q.found, err
}

// search is the work for one page.
type search struct {
	Finder
	text     string
	deadline time.Time
	found    client.Found
	usage    *images.Usage // nil unless only images in use are searched
	mayPush  func(fsm.Repo) bool
}

// repository searches the images with tags after a name. It reports whether the page has room for more.
func (q *search) repository(ctx context.Context, repo fsm.Repo, after string) (bool, error) {
	for more := true; more; {
		var tags []fsm.Tag
		var err error
		if tags, more, err = q.state.Tags(repo, after, pageSize); errors.Is(err, fsm.ErrNameUnknown) {
			break // it was deleted meanwhile
		} else if err != nil {
			return false, err
		}
		for _, tag := range tags {
			after = string(tag)
			if _, attaches := fsm.SubjectOfTag(tag); attaches { // as a cursor, it could reveal a deleted image's digest
				continue
			}
			if err := q.tag(ctx, repo, tag); err != nil {
				return false, err
			}
			if q.isFull() {
				q.found.Next = string(repo) + ":" + after
				return false, nil
			}
		}
	}
	return q.untagged(ctx, repo, after)
}

func (q *search) isFull() bool {
	return len(q.found.Matches) >= matchesPage || time.Now().After(q.deadline)
}

// untagged searches the images that are in use and have no tag. In a cursor they are ~DIGEST, which follows all tags.
func (q *search) untagged(ctx context.Context, repo fsm.Repo, after string) (bool, error) {
	if q.usage == nil {
		return true, nil
	}
	all, err := q.usage.Untagged(q.state, repo)
	if !q.mayPush(repo) { // only callers that may push learn the digests of replaced images
		q.found.Add(client.Found{Searched: client.Searched{Images: len(all), Unreadable: len(all)}})
		return err == nil, err
	}
	for _, ref := range all {
		if position := "~" + ref.Digest.String(); position > after {
			if q.image(ctx, repo, ref.Digest, []string{}); q.isFull() {
				q.found.Next = string(repo) + ":" + position
				return false, nil
			}
		}
	}
	return err == nil, err
}

// tag searches the image of a tag, unless the image has a tag that comes earlier.
func (q *search) tag(ctx context.Context, repo fsm.Repo, tag fsm.Tag) error {
	d, err := q.state.ResolveTag(repo, tag)
	if errors.Is(err, fsm.ErrManifestUnknown) || errors.Is(err, fsm.ErrNameUnknown) {
		return nil
	} else if err != nil {
		return err
	}
	if q.usage != nil && len(q.usage.Of(repo, "", d)) == 0 {
		return nil
	}
	tags, err := q.state.TagsOf(repo, d, maxOtherTags)
	if err != nil {
		return err
	}
	var names []string
	for _, t := range tags {
		if _, attaches := fsm.SubjectOfTag(t); !attaches {
			names = append(names, string(t))
		}
	}
	if len(names) == 0 {
		names = []string{string(tag)}
	}
	if names[0] >= string(tag) {
		q.image(ctx, repo, d, names)
	}
	return ctx.Err()
}

func (q *search) image(ctx context.Context, repo fsm.Repo, d digest.Digest, tags []string) {
	ctx, cancel := context.WithTimeout(ctx, findTime)
	defer cancel()
	var matches []client.Match
	var scanned, described, unreadable, cut bool
	summaries := q.reports.Summarize(ctx, repo, d)
	for _, s := range summaries {
		scanned, described = scanned || s.Scan != nil, described || s.SBOM != nil
		unreadable = unreadable || s.Pending || s.Invalid != ""
		var seen []report.Finding // the scan and the SBOM usually list the same packages
		for _, from := range []*report.Attached{s.SBOM, s.Scan} {
			if from == nil {
				continue
			}
			for _, f := range from.Search(q.text) {
				if slices.Contains(seen, f) {
					continue
				}
				if cut = len(matches) == maxMatches; cut {
					break
				}
				m := matchOf(f, from)
				m.Repository, m.Tags, m.Digest, m.Platform = string(repo), tags, d.String(), s.Platform
				seen, matches = append(seen, f), append(matches, m)
			}
		}
	}
	q.found.Add(client.Found{Matches: matches, Searched: client.Searched{
		Images: 1, NotScanned: oneIf(!report.IsScanned(summaries)), NoReport: oneIf(!scanned && !described),
		Unreadable: oneIf(unreadable), Cut: oneIf(cut),
	}})
}

func matchOf(f report.Finding, from *report.Attached) client.Match {
	m := client.Match{
		Package: f.Package, Version: f.Version, ID: f.ID, Fixed: f.Fixed, Report: from.Manifest.String(),
		Pushed: from.Pushed, By: from.By,
	}
	if f.ID != "" {
		m.Severity = f.Severity.String()
	}
	return m
}

func oneIf(condition bool) int {
	if condition {
		return 1
	}
	return 0
}
