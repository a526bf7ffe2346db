package registry

import (
	"net/http"
	"slices"
	"sort"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
	"pier/internal/oci"
)

// tagList is the response body of /v2/NAME/tags/list.
type tagList struct {
	Name oci.Repo  `json:"name"`
	Tags []oci.Tag `json:"tags"`
	// Manifest has the digests of untagged images as its keys. Google's registries use the same field.
	Manifest map[digest.Digest]untaggedImage `json:"manifest,omitzero"`
	// Withheld is set instead of Manifest if the caller may not list untagged images.
	Withheld bool `json:"withheld,omitempty"`
}

type untaggedImage struct {
	// Expires tells an importer not to pin the image, because garbage collection is going to remove it.
	Expires bool `json:"expires,omitempty"`
	model.Origin
}

// getTags lists a repository's tags in byte order. For a mirrored repository, the list includes the upstream's tags.
func (h *base) getTags(
	_ http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session, p page,
) (response any, next string, err error) {
	if r.URL.Query().Get("untagged") == "true" {
		return h.getUntagged(rt.repo, s, p)
	}

	tags, err := h.localTags(rt.repo, s, p)
	if err != nil {
		return nil, "", err
	}

	if remote := p.remote.tags; len(remote) > 0 {
		first := sort.Search(len(remote), func(i int) bool { return string(remote[i]) > p.after })
		end := min(first+p.n+1, len(remote))

		tags = append(tags, remote[first:end]...)
		slices.Sort(tags)
		tags = slices.Compact(tags)
	}

	if len(tags) > p.n && p.n > 0 {
		next = string(tags[p.n-1])
	}

	return tagList{Name: rt.repo, Tags: tags[:min(len(tags), p.n)]}, next, nil
}

// getUntagged lists a repository's untagged images instead of its tags. These include deleted and replaced images, so
// the list is omitted unless the caller may push. A page may be empty even though another one follows.
func (h *base) getUntagged(repo oci.Repo, s *httpguard.Session, p page) (tagList, string, error) {
	list := tagList{Name: repo, Tags: []oci.Tag{}}
	if !s.MayPush(repo) {
		list.Withheld = true
		return list, "", nil
	}

	untagged, next, err := h.state.UntaggedImages(repo, digest.Digest(p.after), p.n)
	if err != nil {
		return tagList{}, "", err
	}

	usage, err := images.ReadUsageIn(h.state, repo)
	if err != nil {
		return tagList{}, "", err
	}

	_, rules, err := h.state.PoliciesOf(repo)
	if err != nil {
		return tagList{}, "", err
	}

	list.Manifest = make(map[digest.Digest]untaggedImage)
	for _, d := range untagged {
		list.Manifest[d], err = h.describeUntagged(repo, d, rules, usage)
		if err != nil {
			return tagList{}, "", err
		}
	}
	return list, string(next), nil
}

func (h *base) describeUntagged(
	repo oci.Repo, d digest.Digest, rules fsm.Policy, usage images.Usage,
) (untaggedImage, error) {
	isKept, err := h.state.IsKept(repo, d)
	if err != nil {
		return untaggedImage{}, err
	}

	record, err := h.state.StatUntagged(repo, d)
	if err != nil {
		return untaggedImage{}, err
	}

	staysForever := record.IsCovered && rules.KeepsUntaggedForever()
	isInUse := len(usage.Of(repo, "", d)) > 0

	return untaggedImage{Expires: !isKept && !staysForever && !isInUse, Origin: record.Origin()}, nil
}

// localTags reads a page of tags from the local state, leaving out those that the caller must not see. If another page
// follows, it returns more than p.n tags.
func (h *base) localTags(repo oci.Repo, s *httpguard.Session, p page) ([]oci.Tag, error) {
	visible := []oci.Tag{}
	after := p.after

	for {
		batch, more, err := h.state.Tags(repo, after, p.n+1)
		existsOnlyUpstream := p.remote.known && images.IsUnknown(err)
		if err != nil && !existsOnlyUpstream {
			return nil, err
		}

		for _, tag := range batch {
			after = string(tag)
			if !s.HidesTag(repo, tag) {
				visible = append(visible, tag)
			}
		}

		if !more || len(visible) > p.n {
			return visible, nil
		}
	}
}
