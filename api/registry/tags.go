package registry

import (
	"net/http"

	"pier/api/access"
	"pier/fsm"
)

type tagList struct {
	Name fsm.Repo  `json:"name"`
	Tags []fsm.Tag `json:"tags"`
}

// getTags lists a repository's tags in byte order.
func (g *base) getTags(
	_ http.ResponseWriter, _ *http.Request, rt route, s *access.Session, p page,
) (answer any, next string, err error) {
	out := tagList{Name: rt.repo, Tags: []fsm.Tag{}}
	for after, more := p.after, true; more; {
		var tags []fsm.Tag
		if tags, more, err = g.state.Tags(rt.repo, after, p.n+1); err != nil || p.n == 0 {
			return out, "", err
		}
		for _, t := range tags {
			if after = string(t); s.HidesTag(rt.repo, t) {
				continue
			}
			if len(out.Tags) == p.n {
				return out, string(out.Tags[p.n-1]), nil
			}
			out.Tags = append(out.Tags, t)
		}
	}
	return out, "", nil
}
