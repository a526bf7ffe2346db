package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"
	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"
)

// ByPolicy is the author of the deletions that retention makes. It has a space, unlike the names of users.
const ByPolicy = "a policy"

// Retention decides which tags of a repository a policy keeps.
type Retention struct {
	// UsedIn returns where the image of a tag runs, or "". Such a tag stays, whatever the policy says. It may be nil.
	UsedIn func(TagInfo) string

	policy Policy
	newest map[digest.Digest]bool // the images that KeepLast keeps
	// KeepVersions keeps the versions from lowest upwards, and all tags of their images.
	lowest  Version
	highest map[digest.Digest]bool

	kept    map[digest.Digest]versionedTag // the highest version that stays, by image
	deleted versionedTag                   // the highest version that goes
}

// versionedTag is a tag that is a version.
type versionedTag struct {
	TagAt
	version Version
}

// isAbove reports whether t has a higher version than other, or other is empty.
func (t versionedTag) isAbove(other versionedTag) bool {
	return other.Tag == "" || t.version.Compare(other.version) > 0
}

// HasRetention reports whether the policy may delete tags.
func (p Policy) HasRetention() bool {
	return p.KeepLast > 0 || p.KeepVersions > 0 || p.KeepUsed > 0 || len(p.KeepTags) > 0
}

// Retention returns the decisions of a policy for one repository.
func (s *State) Retention(r Repo, p Policy) (*Retention, error) {
	var tags []TagAt
	if p.KeepVersions > 0 {
		err := s.EachTag(r, func(t TagAt) { tags = append(tags, t) })
		if err != nil {
			return nil, err
		}
	}
	return newRetention(p, tags), nil
}

// EachTag calls visit for each tag of a repository, in byte order. The function must not query the state.
func (s *State) EachTag(r Repo, visit func(TagAt)) error {
	return s.view(func(tx *bolt.Tx) error {
		prefix := findRepo(tx, r).key()
		cur := tx.Bucket(bucketTags).Cursor()
		for k, v := cur.Seek(prefix); bytes.HasPrefix(k, prefix); k, v = cur.Next() {
			visit(TagAt{Tag: Tag(k[repoBytes:]), Digest: hash(v[min(len(v), sortKeyBytes):]).digest()})
		}
		return nil
	})
}

// newRetention finds the versions that KeepVersions keeps among all tags of a repository. Only releases count, and each
// counts once, also with several tags such as 1.2, 1.2.3 and 1.2.3-alpine. So pre-releases never displace a release.
func newRetention(p Policy, tags []TagAt) *Retention {
	r := &Retention{
		policy: p, newest: make(map[digest.Digest]bool), highest: make(map[digest.Digest]bool),
		lowest: Version{bare: true, prerelease: true}, kept: make(map[digest.Digest]versionedTag),
	}
	var versions []versionedTag
	for _, t := range tags {
		if v, ok := ParseVersion(t.Tag); ok {
			versions = append(versions, versionedTag{t, v})
		}
	}
	slices.SortStableFunc(versions, func(a, b versionedTag) int { return b.version.Compare(a.version) })
	var last versionedTag // the last release that was counted
	counted, releases := make(map[digest.Digest]bool), 0
	for _, t := range versions {
		if t.version.Compare(r.lowest) < 0 {
			break
		}
		r.highest[t.Digest] = true
		if t.version.prerelease || counted[t.Digest] {
			continue
		}
		counted[t.Digest] = true
		if releases == 0 || last.isAbove(t) {
			if last, releases = t, releases+1; releases == p.KeepVersions {
				r.lowest = t.version
			}
		}
	}
	return r
}

// Keeps reports whether the policy keeps a tag, and the reason. It must be called for each tag of the repository, the
// newest first.
func (r *Retention) Keeps(t TagInfo) (bool, string) {
	v, isVersion := ParseVersion(t.Tag)
	keep, reason := r.decide(t, r.highest[t.Digest] || isVersion && v.Compare(r.lowest) >= 0)
	if !keep && r.UsedIn != nil {
		if place := r.UsedIn(t); place != "" {
			keep, reason = true, "in use in "+place
		}
	}
	switch tag := (versionedTag{TagAt{t.Tag, t.Digest}, v}); {
	case isVersion && keep && tag.isAbove(r.kept[t.Digest]):
		r.kept[t.Digest] = tag
	case isVersion && !keep && tag.isAbove(r.deleted):
		r.deleted = tag
	}
	return keep, reason
}

// Inversion returns the highest version that Keeps has not kept, and the next lower version that it has kept. It
// reports whether there is such a pair. Policies that go by time cause that if old versions were pushed last.
func (r *Retention) Inversion() (deleted, kept Tag, found bool) {
	var lower versionedTag
	for _, t := range r.kept {
		if r.deleted.Tag == "" || !r.deleted.isAbove(t) || t.version.bare != r.deleted.version.bare {
			continue
		}
		if t.isAbove(lower) || !lower.isAbove(t) && t.Tag < lower.Tag {
			lower = t
		}
	}
	return r.deleted.Tag, lower.Tag, lower.Tag != ""
}

// decide applies the rules to a tag. The argument high says that the tag is among the highest versions.
func (r *Retention) decide(t TagInfo, high bool) (bool, string) {
	p := r.policy
	if !p.HasRetention() {
		return true, "no policy deletes tags here"
	}
	if strings.HasPrefix(string(t.Tag), "sha256-") {
		return true, "deleted only with the image that it is attached to"
	}
	if p.isImmutable(t.Tag) { // otherwise newer pushes could cause its deletion, and free its name
		return true, "immutable"
	}
	for _, pattern := range p.KeepTags {
		if matchesTag([]string{pattern}, t.Tag) {
			return true, "matches " + pattern
		}
	}
	if len(r.newest) < p.KeepLast {
		r.newest[t.Digest] = true
	}
	if r.newest[t.Digest] {
		return true, among(p.KeepLast, "newest image")
	}
	if p.KeepVersions > 0 && high {
		return true, among(p.KeepVersions, "highest version")
	}
	days := english.Plural(int(t.Unused/24), "day", "")
	if t.Unused < p.KeepUsed {
		return true, "used " + days + " ago"
	}
	var missed []string
	if p.KeepLast > 0 {
		missed = append(missed, "not "+among(p.KeepLast, "newest image"))
	}
	if p.KeepVersions > 0 {
		missed = append(missed, "not "+among(p.KeepVersions, "highest version"))
	}
	if p.KeepUsed > 0 {
		missed = append(missed, "not used for "+days)
	}
	if len(missed) == 0 {
		return false, "matches no pattern to keep"
	}
	return false, strings.Join(missed, ", and ")
}

// among describes one of n things, such as "one of the 3 newest images".
func among(n int, thing string) string {
	if n == 1 {
		return "the " + thing
	}
	return fmt.Sprintf("one of the %d %ss", n, thing)
}
