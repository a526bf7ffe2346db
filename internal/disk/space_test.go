package disk

import (
	"errors"
	"testing"
)

func TestReserveFollowsShareBytesAndMinimum(t *testing.T) {
	dir := t.TempDir()
	all, err := NewSpace(dir, Reserve{}, nil).Usage()
	if err != nil || all.Reserve != 0 || all.Free <= 0 || all.Free > all.Size {
		t.Fatalf("the usage without a reserve = %+v, %v, want no reserve, and free space within the disk's size", all, err)
	}

	for _, c := range []struct {
		reserve   Reserve
		min, want int64
	}{
		{Reserve{Share: 0.5}, 0, all.Size / 2},
		{Reserve{Share: 0.5, Bytes: 100}, 99, 100},
		{Reserve{Bytes: 100}, 101, 101},
	} {
		s := NewSpace(dir, c.reserve, nil)
		s.MinReserve = func(int64) int64 { return c.min }
		if u, err := s.Usage(); err != nil || u.Reserve != c.want {
			t.Errorf("the usage for %+v = %+v, %v, want a reserve of %d", c, u, err, c.want)
		}
	}
}

// Only Ensure reclaims space, and only if a write doesn't fit.
func TestEnsureReclaimsSpaceOnlyWhenNeeded(t *testing.T) {
	s := NewSpace(t.TempDir(), Reserve{}, nil)
	needed, calls := int64(1<<60), 0
	s.MinReserve = func(int64) int64 { return needed }
	s.Reclaim = func(lacks func(int64) bool) {
		if calls++; lacks(0) {
			needed = 0
		}
	}
	if err := s.Check(1); !errors.Is(err, ErrNoSpace) || calls != 0 {
		t.Errorf("Check on a full disk = %v after %d calls of Reclaim, want ErrNoSpace and no calls", err, calls)
	}
	if err := errors.Join(s.Ensure(1), s.Ensure(1)); err != nil || calls != 1 {
		t.Errorf("Ensure on a full disk = %v after %d calls of Reclaim, want success after one call", err, calls)
	}
	if err := s.Ensure(1 << 60); !errors.Is(err, ErrNoSpace) {
		t.Errorf("Ensure for more than the disk's size = %v, want ErrNoSpace", err)
	}
}
