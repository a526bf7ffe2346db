package registry

import (
	"net/http"
	"slices"
	"sort"

	"pier/api/access"
	"pier/fsm"
	"pier/images"
)

type tagList struct {
	Name fsm.Repo  `json:"name"`
	Tags []fsm.Tag `json:"tags"`
}

// getTags lists a repository's tags in byte order. A copy also has those of its upstream.
func (g *base) getTags(
	_ http.ResponseWriter, _ *http.Request, rt route, s *access.Session, p page,
) (answer any, next string, err error) {
	all := []fsm.Tag{} // one more than the page has, if there are more
	for after, more := p.after, true; more && len(all) <= p.n; {
		var tags []fsm.Tag
		if tags, more, err = g.state.Tags(rt.repo, after, p.n+1); err != nil && !(p.remote.known && images.IsUnknown(err)) {
			return nil, "", err
		}
		for _, t := range tags {
			if after = string(t); !s.HidesTag(rt.repo, t) {
				all = append(all, t)
			}
		}
	}
	if remote := p.remote.tags; len(remote) > 0 {
		first := sort.Search(len(remote), func(i int) bool { return string(remote[i]) > p.after })
		all = append(all, remote[first:min(first+p.n+1, len(remote))]...)
		slices.Sort(all)
		all = slices.Compact(all)
	}
	if len(all) > p.n && p.n > 0 {
		next = string(all[p.n-1])
	}
	return tagList{Name: rt.repo, Tags: all[:min(len(all), p.n)]}, next, nil
}
