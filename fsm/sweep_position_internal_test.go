package fsm

import (
	"bytes"
	"slices"
	"testing"
)

// The sweep position that clients see must not contain a tag's name. All repositories share tableDue, so a sweep of one
// repository can stop at a tag that belongs to another.
func TestPublicSweepPositionDoesNotRevealTagNames(t *testing.T) {
	key := slices.Concat(make([]byte, leaseBytes), deletedTagItem(2, "secret").key())
	position := sweepPosition(stageDue, key)

	public := Sweep{Repo: "app"}.PublicPosition(position)
	if bytes.Contains(public, []byte("secret")) || !bytes.HasPrefix(position, public) {
		t.Errorf("the position %q became %q, want a prefix without the tag's name", position, public)
	}
}
