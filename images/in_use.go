package images

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
)

// maxUsedIndexes bounds the indexes that are kept for one listed digest.
const maxUsedIndexes = 10_000

// InUseList has the images that run in one cluster or on one host. It is a document of the kind fsm.KindInUse. It never
// expires, so nothing is deleted when its reporter stops.
type InUseList struct {
	Name     string    `json:"-"`
	Reported time.Time `json:"reported"`
	// Tags and Digests are by repository. The repository need not have them.
	Tags    map[fsm.Repo][]fsm.Tag       `json:"tags,omitempty"`
	Digests map[fsm.Repo][]digest.Digest `json:"digests,omitempty"`
}

// Add adds an image, unless the list has it.
func (l *InUseList) Add(ref Reference) {
	if l.Tags == nil {
		l.Tags, l.Digests = map[fsm.Repo][]fsm.Tag{}, map[fsm.Repo][]digest.Digest{}
	}
	if ref.Tag != "" && !slices.Contains(l.Tags[ref.Repo], ref.Tag) {
		l.Tags[ref.Repo] = append(l.Tags[ref.Repo], ref.Tag)
	}
	if ref.Digest != "" && !slices.Contains(l.Digests[ref.Repo], ref.Digest) {
		l.Digests[ref.Repo] = append(l.Digests[ref.Repo], ref.Digest)
	}
}

// References returns the tags and then the digests, each by repository.
func (l InUseList) References() (out []Reference) {
	for _, repo := range slices.Sorted(maps.Keys(l.Tags)) {
		for _, t := range l.Tags[repo] {
			out = append(out, Reference{Repo: repo, Tag: t})
		}
	}
	for _, repo := range slices.Sorted(maps.Keys(l.Digests)) {
		for _, d := range l.Digests[repo] {
			out = append(out, Reference{Repo: repo, Digest: d})
		}
	}
	return out
}

// InUseLists returns all lists, by name.
func InUseLists(state *fsm.State) ([]InUseList, error) {
	all, err := state.Documents(fsm.KindInUse)
	lists := make([]InUseList, len(all))
	for i, d := range all {
		lists[i].Name = d.Name
		if err := json.Unmarshal(d.Body, &lists[i]); err != nil {
			return nil, fmt.Errorf("read the images in use in %s: %w", d.Name, err)
		}
	}
	return lists, err
}

// renewInUse renews the leases of the listed digests, which keeps them also without a tag. Their indexes stay too,
// since those have the signatures.
func (l *Leases) renewInUse(ctx context.Context) error {
	lists, err := InUseLists(l.state)
	if err != nil {
		return err
	}
	due := map[fsm.Use]bool{}
	for _, list := range lists {
		for _, ref := range list.References() {
			if ref.Digest == "" {
				continue
			}
			indexes, err := indexesInUse(l.state, ref)
			if err != nil {
				return err
			}
			for _, d := range append(indexes, ref.Digest) {
				if soon, err := l.state.EndsSoon(ref.Repo, d, false); err != nil {
					return err
				} else if soon {
					due[fsm.Use{Repo: ref.Repo, Digest: d}] = true
				}
			}
		}
	}
	for uses := range slices.Chunk(slices.Collect(maps.Keys(due)), pullBatch) {
		if _, err := l.log.Propose(ctx, fsm.Renew{Uses: uses}); err != nil {
			return err
		}
	}
	return nil
}

// indexesInUse returns the indexes that lead to a listed digest. It returns none for a layer, which can be in thousands
// of manifests.
func indexesInUse(state *fsm.State, ref Reference) ([]digest.Digest, error) {
	if _, err := state.StatManifest(ref.Repo, ref.Digest); err != nil {
		return nil, ignoreUnknown(err)
	}
	return state.IndexesOf(ref.Repo, ref.Digest, maxUsedIndexes)
}

// Usage says which images are in use, as of the call of ReadUsage. The zero value says that none is.
type Usage struct {
	// listed has the listed tags and digests, and the indexes that lead to those digests. tagged has the digests that the
	// listed tags point at.
	listed, tagged map[Reference][]*InUseList
	lists          []InUseList
}

// ReadUsage reads all lists. That takes some milliseconds for each list, so use the result for many images.
func ReadUsage(state *fsm.State) (Usage, error) {
	lists, err := InUseLists(state)
	u := Usage{lists: lists, listed: map[Reference][]*InUseList{}, tagged: map[Reference][]*InUseList{}}
	for i := range lists {
		for _, ref := range lists[i].References() {
			if err := u.add(state, ref, &lists[i]); err != nil {
				return Usage{}, err
			}
		}
	}
	return u, err
}

func (u Usage) add(state *fsm.State, ref Reference, list *InUseList) error {
	note := func(in map[Reference][]*InUseList, ref Reference) { in[ref] = slices.Compact(append(in[ref], list)) }
	note(u.listed, ref)
	if ref.Tag != "" {
		d, err := state.ResolveTag(ref.Repo, ref.Tag)
		if err == nil {
			note(u.tagged, Reference{Repo: ref.Repo, Digest: d})
		}
		return ignoreUnknown(err)
	}
	indexes, err := indexesInUse(state, ref)
	for _, d := range indexes {
		note(u.listed, Reference{Repo: ref.Repo, Digest: d})
	}
	return err
}

// Of returns the lists that have an image in use. With a tag, which points at d, it asks about that tag: the tag is
// listed, or leads to a listed digest. With an empty tag it asks about the manifest d, under any of its tags.
func (u Usage) Of(repo fsm.Repo, tag fsm.Tag, d digest.Digest) []*InUseList {
	image := Reference{Repo: repo, Digest: d}
	others := u.tagged[image]
	if tag != "" {
		others = u.listed[Reference{Repo: repo, Tag: tag}]
	}
	out := slices.Clone(u.listed[image])
	for _, list := range others {
		if !slices.Contains(out, list) {
			out = append(out, list)
		}
	}
	return out
}

// Untagged returns the listed manifests of a repository that no tag leads to, ordered by digest. An empty repository
// stands for all.
func (u Usage) Untagged(state *fsm.State, repo fsm.Repo) (out []Reference, err error) {
	hasTags := func(r fsm.Reason) bool { return len(r.Tags) > 0 }
	for _, list := range u.lists {
		for name, digests := range list.Digests {
			for i := 0; i < len(digests) && (repo == "" || name == repo); i++ {
				reasons, err := state.WhyIn(name, digests[i])
				if err != nil {
					return nil, err
				}
				if len(reasons) > 0 && !slices.ContainsFunc(reasons, hasTags) {
					out = append(out, Reference{Repo: name, Digest: digests[i]})
				}
			}
		}
	}
	slices.SortFunc(out, func(a, b Reference) int { return cmp.Compare(a.String(), b.String()) })
	return slices.Compact(out), nil
}

// Retention is fsm.State.Retention, but also keeps the tags that are in use.
func (u Usage) Retention(state *fsm.State, repo fsm.Repo, rules fsm.Policy) (*fsm.Retention, error) {
	r, err := state.Retention(repo, rules)
	if err != nil {
		return nil, err
	}
	r.UsedIn = func(t fsm.TagInfo) string {
		if lists := u.Of(repo, t.Tag, t.Digest); len(lists) > 0 {
			return lists[0].Name
		}
		return ""
	}
	return r, nil
}
