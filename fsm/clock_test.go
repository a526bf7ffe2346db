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

// The clocks of leaders differ a little. Times still rise, so that a page of the history can begin at one.
func TestSlightlyDifferentClocks(t *testing.T) {
	s, now := openClocked(t), time.UnixMilli(1e12)
	for _, stamp := range []time.Time{now, now.Add(-time.Minute), {}} {
		s.push(stamp, "t")
	}
	h, err := s.History("a", "t", 10)
	if err != nil || len(h) != 3 {
		t.Fatal(h, err)
	}
	for i, e := range h {
		if want := now.Add(time.Duration(2-i) * time.Millisecond); !e.Time.Equal(want) {
			t.Errorf("entry %d is of %s, not %s", i, e.Time, want)
		}
	}
}

// A wrong clock dates only the changes that it was used for, and never changes which tag is the newest.
func TestWrongClock(t *testing.T) {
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
			t.Fatalf("off by %s: the order is %v: %v", off, order, err)
		}

		for _, info := range tags[:2] {
			if !info.Pushed.Equal(now) || !info.Time.Equal(now) {
				t.Errorf("off by %s: %s was pushed at %s, and moved at %s", off, info.Tag, info.Pushed, info.Time)
			}
		}
	}
}

// An invite is valid for its lifetime, whatever the clock has said before.
func TestInviteAndClocks(t *testing.T) {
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
			t.Errorf("created at %s, redeemed at %s: %v", c.created, c.redeemed, err)
		}

		// Creating an invite removes the expired ones.
		err := s.at(now.Add(c.redeemed), CreateInvite{Hash: []byte("next")})
		if expires, failed := s.InviteExpiry(hash); !expires.IsZero() || errors.Join(err, failed) != nil {
			t.Errorf("the invite is kept: %v, %v", err, failed)
		}
	}
}
