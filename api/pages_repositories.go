package api

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/auth"
	"pier/api/client"
	"pier/api/html"
	"pier/fsm"
)

const (
	pageRows    = 50
	maxAliases  = 100
	historyRows = 6
	maxSkipped  = 1000   // tags that newestTags reads at most
	maxFound    = 20     // tags that a search shows
	maxListing  = 10_000 // repositories that can be reached without a search

	// A page waits for detailTime for configurations that only other nodes have. Then it does without them.
	detailTime = 2 * time.Second
)

// repositories shows the repositories that the visitor may pull, those with the latest push first.
func (p *pages) repositories(r *http.Request, s *access.Session) (html.Body, error) {
	if len(s.PullPrefixes()) == 0 {
		return p.first(r, s)
	}
	scan, err := p.scans.Acquire(r.Context(), s.Request.Source, 1, nil)
	if err != nil {
		return nil, err
	}
	defer scan.Release()
	query := strings.TrimSpace(r.URL.Query().Get("q"))
	from, _ := strconv.Atoi(r.URL.Query().Get("from"))
	from = min(max(from, 0), maxListing-pageRows)
	var out html.Repositories
	found, err := p.find(r.Context(), s, strings.ToLower(query), from+pageRows, &out)
	if err != nil {
		return nil, err
	}
	if len(found) == 0 && query == "" {
		return p.first(r, s)
	}
	if query != "" {
		if out.Found, err = p.findTags(s, query); err != nil {
			return nil, err
		}
		out.More = len(out.Found) == maxFound
	}
	scan.Release()
	from = min(from, max(len(found)-1, 0))
	to := len(found)
	out.First, out.Last = min(from+1, to), to
	address := func(from int) string {
		return "/?" + url.Values{"q": {query}, "from": {strconv.Itoa(from)}}.Encode()
	}
	if from > 0 {
		out.Previous = address(max(from-pageRows, 0))
	}
	if to < min(out.Total, maxListing) {
		out.Next = address(to)
	}
	ctx, cancel := context.WithTimeout(r.Context(), detailTime)
	defer cancel()
	for _, repo := range found[from:to] {
		row := html.Repository{Name: repo.Name, Tags: repo.Tags, Bytes: repo.Bytes, Pushed: repo.Pushed}
		newest, _, err := p.newestTags(fsm.Repo(repo.Name), "", 1)
		if err != nil {
			continue // it was deleted meanwhile
		}
		if len(newest) > 0 {
			tag := p.tag(ctx, fsm.Repo(repo.Name), newest[0])
			row.Newest = &tag
		}
		out.Repositories = append(out.Repositories, row)
	}
	return out, nil
}

// find searches for repositories with text in their names. It returns the n most recently pushed ones, and adds the
// totals of all matches to sum.
func (p *pages) find(
	ctx context.Context, s *access.Session, text string, n int, sum *html.Repositories,
) (found []client.Repository, err error) {
	for in := (client.ListRequest{}); ; {
		page, err := p.admin.Repositories.List(ctx, s, in)
		if err != nil {
			return nil, err
		}
		for _, repo := range page.Repositories {
			if strings.Contains(repo.Name, text) {
				found = append(found, repo)
				sum.Total++
				sum.Tags += int(repo.Tags)
				sum.Bytes += repo.Bytes
			}
		}
		slices.SortStableFunc(found, func(a, b client.Repository) int { return b.Pushed.Compare(a.Pushed) })
		found = found[:min(n, len(found))]
		if in.After = page.Next; page.Next == "" {
			break
		}
	}
	return found, nil
}

// findTags returns tags that contain a text, in the repositories that the visitor may pull.
func (p *pages) findTags(s *access.Session, text string) (found []html.Tag, err error) {
	err = p.state.FindTags(text, s.MayPull, func(repo fsm.Repo, tag fsm.Tag) bool {
		if !signatureTag.MatchString(string(tag)) {
			found = append(found, html.Tag{Repository: string(repo), Name: string(tag)})
		}
		return len(found) < maxFound
	})
	for i, t := range found {
		if moves, err := p.state.History(fsm.Repo(t.Repository), fsm.Tag(t.Name), 1); err == nil && len(moves) > 0 {
			found[i].Bytes, found[i].Moved, found[i].By = moves[0].ImageSize, moves[0].Time, moves[0].By
			found[i].Kind = p.manifest(fsm.Repo(t.Repository), moves[0].Digest, maxListed).kind()
		}
	}
	return found, err
}

// first explains the first push to visitors who see no repository.
func (p *pages) first(r *http.Request, s *access.Session) (html.Body, error) {
	now, err := p.access.Snapshot()
	if err != nil {
		return nil, err
	}
	if now.Policy.On() && s.Caller().Kind == auth.KindAnonymous {
		return nil, access.ErrLogin
	}
	scheme, _ := p.access.Origin(r)
	_, err = p.cfg.CA()
	out := html.First{CA: scheme == "https" && err == nil}
	for _, prefix := range s.PullPrefixes() {
		for _, name := range []string{prefix, prefix + "debian", prefix + "/debian"} {
			if repo, err := fsm.ParseRepo(name); err == nil && s.MayPush(repo) {
				out.Repository = name
			}
		}
	}
	return out, nil
}

// signatureTag matches the tags under which clients such as cosign store what belongs to an image.
var signatureTag = regexp.MustCompile(`^sha256-[0-9a-f]{64}(\.[a-z]+)?$`)

func isSignature(t fsm.TagInfo) bool { return signatureTag.MatchString(string(t.Tag)) }

// tag describes the image of a tag. The image's most exact tag becomes the name, even if that isn't t, and the others
// become aliases.
func (p *pages) tag(ctx context.Context, repo fsm.Repo, t fsm.TagInfo) html.Tag {
	out := html.Tag{
		Repository: string(repo), Name: string(t.Tag), Digest: t.Digest.String(), Bytes: t.ImageSize, Moved: t.Time, By: t.By,
		Platforms: p.admin.Repositories.Platforms(ctx, repo, t.Move),
	}
	if out.Kind = html.KindImage; len(out.Platforms) == 0 {
		out.Kind = p.manifest(repo, t.Digest, maxListed).kind()
	}
	if names := p.namesOf(repo, t.Digest); len(names) > 0 {
		out.Name, out.Aliases = names[0], names[1:]
	}
	attached, _ := p.attachments(repo, t.Digest)
	for _, a := range attached {
		if !slices.Contains(out.Attached, a.Kind) {
			out.Attached = append(out.Attached, a.Kind)
		}
	}
	return out
}

// namesOf returns the tags of an image: versions before others, 1.2.3 before 1.2, and latest last.
func (p *pages) namesOf(repo fsm.Repo, d digest.Digest) []string {
	tags, err := p.state.TagsOf(repo, d, maxAliases)
	if err != nil {
		return nil
	}
	names := make([]string, 0, len(tags))
	for _, t := range tags {
		names = append(names, string(t))
	}
	slices.SortStableFunc(names, func(a, b string) int {
		return cmp.Or(
			cmp.Compare(strings.Count(a, "latest"), strings.Count(b, "latest")),
			cmp.Compare(strings.Count(b, "."), strings.Count(a, ".")), cmp.Compare(len(b), len(a)),
		)
	})
	return names
}

// repository shows the tags of a repository, the newest first. An image with several tags has one row.
func (p *pages) repository(r *http.Request, s *access.Session, repo fsm.Repo) (html.Body, error) {
	info, err := p.state.RepoInfo(repo)
	if err != nil {
		return nil, err
	}
	query := r.URL.Query()
	out := html.Tags{
		Name: string(repo), Count: info.Tags, Bytes: info.Bytes, Pulled: info.Pulled, Filter: query.Get("filter"),
		History: p.history(s, repo, "latest"),
	}
	if out.Policy, err = p.policy(repo); err != nil {
		return nil, err
	}
	if out.Trash, err = p.trash(s, repo); err != nil {
		return nil, err
	}
	var tags []fsm.TagInfo
	if out.Filter != "" {
		tags, err = p.filterTags(r.Context(), s, repo, out.Filter)
		out.More = len(tags) == pageRows
	} else {
		var next string
		tags, next, err = p.newestTags(repo, query.Get("after"), pageRows)
		if next != "" {
			out.Next = html.Path(string(repo), "") + "?" + url.Values{"after": {next}}.Encode()
		}
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), detailTime)
	defer cancel()
	shown := map[digest.Digest]bool{}
	for _, t := range tags {
		if !shown[t.Digest] && (query.Get("after") == "" || !p.hasNewerName(repo, t)) {
			shown[t.Digest] = true
			out.Tags = append(out.Tags, p.tag(ctx, repo, t))
		}
	}
	return out, nil
}

// newestTags returns at least n tags if there are as many, and where the next page begins. It leaves out signatures,
// which are shown with their images. After reading maxSkipped tags it returns what it has found.
func (p *pages) newestTags(repo fsm.Repo, after string, n int) (tags []fsm.TagInfo, next string, err error) {
	step := max(n, 5)
	for read := 0; len(tags) < n && read < maxSkipped; read += step {
		page, rest, err := p.state.TagsByTime(repo, after, step)
		if err != nil {
			return nil, "", err
		}
		tags = append(tags, slices.DeleteFunc(page, isSignature)...)
		if after, next = rest, rest; rest == "" {
			break
		}
	}
	return tags, next, nil
}

// hasNewerName reports whether another tag of the image moved later, so that an earlier page shows it.
func (p *pages) hasNewerName(repo fsm.Repo, t fsm.TagInfo) bool {
	names, err := p.state.TagsOf(repo, t.Digest, maxAliases)
	return err == nil && len(names) > 1 && slices.ContainsFunc(names, func(name fsm.Tag) bool {
		moves, err := p.state.History(repo, name, 1)
		return err == nil && len(moves) > 0 && moves[0].Time.After(t.Time)
	})
}

// filterTags returns tags that contain a text, the newest first. If more tags match than fit on a page, it takes the
// first ones by name.
func (p *pages) filterTags(
	ctx context.Context, s *access.Session, repo fsm.Repo, text string,
) (found []fsm.TagInfo, err error) {
	scan, err := p.scans.Acquire(ctx, s.Request.Source, 1, nil)
	if err != nil {
		return nil, err
	}
	defer scan.Release()
	after := ""
	for more := true; more && len(found) < pageRows; {
		var names []fsm.Tag
		if names, more, err = p.state.Tags(repo, after, 1000); err != nil {
			return nil, err
		}
		for _, name := range names {
			after = string(name)
			if !strings.Contains(strings.ToLower(after), strings.ToLower(text)) || len(found) == pageRows {
				continue
			}
			if moves, err := p.state.History(repo, name, 1); err == nil && len(moves) > 0 {
				found = append(found, fsm.TagInfo{Tag: name, Move: moves[0]})
			}
		}
	}
	slices.SortStableFunc(found, func(a, b fsm.TagInfo) int { return b.Time.Compare(a.Time) })
	return found, nil
}

// history returns the last moves of a tag, or nil if there are none.
func (p *pages) history(s *access.Session, repo fsm.Repo, tag fsm.Tag) *html.History {
	moves, err := p.state.History(repo, tag, historyRows)
	if err != nil || len(moves) == 0 {
		return nil
	}
	out := &html.History{Repository: string(repo), Tag: string(tag)}
	for _, m := range moves {
		move := html.Move{Digest: m.Digest.String(), Time: m.Time, By: m.By}
		names := p.namesOf(repo, m.Digest)
		if i := slices.IndexFunc(names, func(name string) bool { return name != string(tag) }); m.Digest != "" && i >= 0 {
			move.Tag = names[i]
		}
		if m.Digest != "" && m.Digest != moves[0].Digest && mayChange(s, repo) {
			_, err := p.state.KeptUntil(repo, m.Digest)
			move.CanReturn = err == nil
		}
		out.Moves = append(out.Moves, move)
	}
	return out
}

// mayChange reports whether the visitor can push to a repository now. Without a majority, it returns false.
func mayChange(s *access.Session, repo fsm.Repo) bool { return s.Stale == nil && s.MayPush(repo) }
