package fsm

import (
	"fmt"
	"strings"

	"github.com/dustin/go-humanize/english"
	"github.com/opencontainers/go-digest"
)

// Retention decides which tags of a repository a policy keeps.
type Retention struct {
	policy Policy
	newest map[digest.Digest]bool // the images that KeepLast keeps
}

// HasRetention reports whether the policy may delete tags.
func (p Policy) HasRetention() bool { return p.KeepLast > 0 || p.KeepUsed > 0 || len(p.KeepTags) > 0 }

// Retention returns the decisions of a policy for one repository.
func (p Policy) Retention() *Retention {
	return &Retention{policy: p, newest: make(map[digest.Digest]bool)}
}

// Keeps reports whether the policy keeps a tag, and the reason. It must be called for each tag of the repository, the
// newest first.
func (r *Retention) Keeps(t TagInfo) (bool, string) {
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
		return true, newest(p.KeepLast)
	}
	days := english.Plural(int(t.Unused/24), "day", "")
	if t.Unused < p.KeepUsed {
		return true, "used " + days + " ago"
	}
	var missed []string
	if p.KeepLast > 0 {
		missed = append(missed, "not "+newest(p.KeepLast))
	}
	if p.KeepUsed > 0 {
		missed = append(missed, "not used for "+days)
	}
	if len(missed) == 0 {
		return false, "matches no pattern to keep"
	}
	return false, strings.Join(missed, ", and ")
}

// newest describes an image that is among the n newest.
func newest(n int) string {
	if n == 1 {
		return "the newest image"
	}
	return fmt.Sprintf("one of the %d newest images", n)
}
