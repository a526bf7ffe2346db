package store

import (
	"errors"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
	"pier/test/kit/stranger"
)

// never is a digest filter that matches no digest.
func never(digest.Digest) bool { return false }

// Cleanups leave a file alone unless its name is one that the store itself uses in that directory.
func TestCleanupsKeepOtherFiles(t *testing.T) {
	dir, hex := t.TempDir(), digest.FromString("other").Encoded()
	const moved, id = "00000000000000000001-", "6ba7b810-9dad-11d1-80b4-00c04fd430c8"
	for _, folder := range append([]string{"blobs/sha256/" + hex[:2]}, folders...) {
		stranger.Files(t, dir+"/"+folder, "0.txt", id, id+".jpg", "2024-sha256-"+hex, "sha256-"+hex+".bak", "sha256:"+hex,
			moved+"notes", moved+"sha256-"+hex+"/file", id+".0123456789abcdef/file", id+".hash")
	}
	stranger.Files(t, dir, "removed/sha256-"+hex, "quarantine/sha256-"+hex)

	s := open(t, dir)
	upload(t, s, []byte("own"))

	s.Uploads.expire(-1)
	s.Removed.expire()
	_, err := s.Aside.Settle(never)
	err = errors.Join(err, s.Partials.Remove(never), s.Quarantine.Discard(never), s.ReleaseAll(t.Context()),
		s.Removed.Purge())
	if err != nil {
		t.Error(err)
	}

	if err := s.Space.Ensure(1 << 60); !errors.Is(err, disk.ErrNoSpace) {
		t.Errorf("Space.Ensure of an impossible size = %v, want disk.ErrNoSpace", err)
	}
	if n := s.Uploads.Open(); n != 0 {
		t.Errorf("%d foreign files count as uploads, want 0", n)
	}
}

// Removing a blob must not damage other links to its file, such as those of a backup made with `cp -al`.
func TestRemovingABlobLeavesItsHardLinksIntact(t *testing.T) {
	s := open(t, t.TempDir())
	d := upload(t, s, []byte("layer"))
	s.syncAll()
	stranger.HardLink(t, s.blobPath(d))
	stranger.Symlink(t, s.movedPath("removed", digest.FromString("other")))
	if err := errors.Join(s.Release(d), s.Removed.Purge()); err != nil || countFiles(t, s, "removed") != 0 {
		t.Errorf("Release and Purge = %v, want success and no files in removed/", err)
	}
}

func TestDownloadsKeepLinkedFiles(t *testing.T) {
	for kind, link := range stranger.Links() {
		for name, size := range map[string]int64{"the file is too large": 3, "the disk is full": 1 << 60} {
			t.Run(kind+"/"+name, func(t *testing.T) {
				s, d := open(t, t.TempDir()), digest.FromString("new")
				link(t, s.pathIn("fetches", d))
				p, err := s.Partials.New(d, size)
				if err != nil {
					t.Fatal(err)
				}
				_, err = p.Write([]byte("new"))
				if p.End(err); errors.Is(err, disk.ErrNoSpace) != (size > 3) || p.Close() != nil {
					t.Errorf("Write = %v, want disk.ErrNoSpace only on a full disk, and Close to succeed", err)
				}
			})
		}
	}
}

func TestRepeatedBodyLeavesHardLinksToTheUploadIntact(t *testing.T) {
	s := open(t, t.TempDir())
	u, err := s.Uploads.New("r", "")
	if err != nil {
		t.Fatal(err)
	}
	for _, body := range []string{"wh", "whole"} {
		if _, err := u.Append(-1, strings.NewReader(body)); err != nil {
			t.Fatal(err)
		}
	}
	stranger.HardLink(t, u.path())
	d := digest.FromString("whole")
	if err := u.Commit(d); err != nil || string(read(t, s, d)) != "whole" {
		t.Errorf("Commit after a repeated body = %v, want success and only the last body as the content", err)
	}
}
