package fsm

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

// clockedState applies commands with the time stamps of a leader's clock.
type clockedState struct {
	*Machine
	t *testing.T
}

func openClocked(t *testing.T) clockedState {
	return clockedState{open(t, filepath.Join(t.TempDir(), "s")), t}
}

// at applies a command with the given time stamp.
func (s clockedState) at(stamp time.Time, c Command) error {
	data, err := Encode(CommandID{}, c)
	if err != nil {
		s.t.Fatal(err)
	}
	entry := &raft.Log{Index: s.AppliedIndex() + 1, Type: raft.LogCommand, Data: data, AppendedAt: stamp}
	_, err = DecodeResult(s.Apply(entry).([]byte))
	return err
}

func (s clockedState) push(stamp time.Time, tag oci.Tag) {
	body := fmt.Appendf(nil, `{"n":%d}`, s.AppliedIndex())
	put := PutManifest{Repo: "a", Digest: digest.FromBytes(body), MediaType: "x/y", Body: body, Tags: []oci.Tag{tag}}
	if err := s.at(stamp, put); err != nil {
		s.t.Fatal(err)
	}
}

// The clocks of successive leaders differ slightly. The times in a tag's history must still increase, because they
// serve as pagination cursors.
func TestHistoryTimesIncreaseDespiteClockSkew(t *testing.T) {
	s, now := openClocked(t), time.UnixMilli(1e12)
	for _, stamp := range []time.Time{now, now.Add(-time.Minute), {}} {
		s.push(stamp, "t")
	}
	h, err := s.History("a", "t", 10)
	if err != nil || len(h) != 3 {
		t.Fatalf("history = %v, %v; want 3 entries", h, err)
	}
	for i, e := range h {
		if want := now.Add(time.Duration(2-i) * time.Millisecond); !e.Time.Equal(want) {
			t.Errorf("time of history entry %d = %s, want %s", i, e.Time, want)
		}
	}
}

// A wrong clock affects only the time stamps of the changes made meanwhile, and never the order of the tags.
func TestWrongClockKeepsTheOrderOfTags(t *testing.T) {
	for _, off := range []time.Duration{365 * 24 * time.Hour, -365 * 24 * time.Hour} {
		s, now := openClocked(t), time.UnixMilli(1e12)
		s.push(now, "before")
		s.push(now.Add(off), "during")
		s.push(now.Add(off), "moved")

		now = now.Add(time.Hour)
		s.push(now, "moved")
		s.push(now, "after")

		tags, _, err := s.TagsByTime("a", "", 10)
		var order []oci.Tag
		for _, info := range tags {
			order = append(order, info.Tag)
		}
		if err != nil || !slices.Equal(order, []oci.Tag{"after", "moved", "during", "before"}) {
			t.Fatalf("clock off by %s: tags = %v, %v; want [after moved during before]", off, order, err)
		}

		for _, info := range tags[:2] {
			if !info.Pushed.Equal(now) || !info.Time.Equal(now) {
				t.Errorf("clock off by %s: %s was pushed at %s and moved at %s, want %s for both",
					off, info.Tag, info.Pushed, info.Time, now)
			}
		}
	}
}

// An invite can be redeemed only within its lifetime, even if the leader's clock was a year ahead earlier.
func TestInviteExpiresDespiteClockJumps(t *testing.T) {
	s, now, year := openClocked(t), time.UnixMilli(1e12), 365*24*time.Hour

	for _, c := range []struct {
		created, redeemed time.Duration
		want              error
	}{{year, 0, ErrInviteExpired}, {0, 59 * time.Minute, nil}, {0, 61 * time.Minute, ErrInviteExpired}} {
		hash := fmt.Append(nil, c)
		if err := s.at(now.Add(c.created), CreateInvite{Hash: hash, Lifetime: 60 * minute}); err != nil {
			t.Fatal(err)
		}
		if err := s.at(now.Add(c.redeemed), RedeemInvite{Hash: hash}); !errors.Is(err, c.want) {
			t.Errorf("invite created at %s and redeemed at %s: got %v, want %v", c.created, c.redeemed, err, c.want)
		}

		// Creating an invite removes the expired ones.
		err := s.at(now.Add(c.redeemed), CreateInvite{Hash: []byte("next")})
		if expires, failed := s.InviteExpiry(hash); !expires.IsZero() || errors.Join(err, failed) != nil {
			t.Errorf("the used or expired invite wasn't removed (errors: %v, %v)", err, failed)
		}
	}
}
