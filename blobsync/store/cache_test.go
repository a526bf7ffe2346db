package store

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/test/kit/bubble"
)

// cacheBlobs stores blobs of 100 bytes, one after the other, and moves them to the cache.
func cacheBlobs(t *testing.T, s *Store, n int) (blobs []digest.Digest) {
	for i := range n {
		time.Sleep(time.Second)
		d := upload(t, s, bytes.Repeat([]byte{byte(i)}, 100))
		if err := s.Cache.Add(d, 100); err != nil {
			t.Fatal(err)
		}
		blobs = append(blobs, d)
	}
	return blobs
}

// reclaimTo makes the store free space as if its disk could hold only the given number of bytes.
func reclaimTo(s *Store, room int64) {
	s.reclaim(func(n int64) bool {
		_, used := s.Count()
		return used+n > room
	})
}

func TestCacheEvictsTheLeastRecentlyUsed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := open(t, t.TempDir())
		blobs := cacheBlobs(t, s, 4)

		time.Sleep(time.Second)
		s.Cache.Use(blobs[0])
		if err := s.Cache.Keep(blobs[1]); err != nil {
			t.Fatal(err)
		}

		if reclaimTo(s, 50); slices.ContainsFunc(blobs, s.isMissing) {
			t.Error("cached blobs were evicted although that can't free enough space for the write, want all kept")
		}

		reclaimTo(s, 350)
		for i, evicted := range []bool{false, false, true, false} {
			if s.isMissing(blobs[i]) != evicted {
				t.Errorf("blob %d: evicted = %v, want %v", i, !evicted, evicted)
			}
		}
		if marks, err := s.list("cached"); len(marks) != 2 || err != nil {
			t.Errorf("cache markers = %v, %v; want 2", marks, err)
		}
	})
}

func TestCachedBlobIsNotAReplica(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		s := open(t, dir)
		blobs := cacheBlobs(t, s, 3)

		upload(t, s, read(t, s, blobs[1]))
		if err := s.Cache.Expect(blobs[1], 100); err != nil { // Simulate a download that ends after the upload.
			t.Fatal(err)
		}
		if err := s.Cache.Keep(blobs[2]); err != nil {
			t.Fatal(err)
		}

		for _, s := range []*Store{s, open(t, dir)} {
			for i, want := range []bool{false, true, true} {
				if s.HasReplica(blobs[i], 100) != want {
					t.Errorf("HasReplica(blob %d) = %v, want %v", i, !want, want)
				}
			}
			if n, size := s.Cache.Count(); n != 1 || size != 100 {
				t.Errorf("the cache has %d blobs with %d bytes, want 1 with 100", n, size)
			}
		}
	})
}
