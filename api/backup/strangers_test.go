package backup

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/minio/minio-go/v7"
	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
	"pier/internal/s3"
	"pier/test/kit/stranger"
)

// eachTarget runs a test with a directory, a prefix in a bucket, and a whole bucket.
func eachTarget(t *testing.T, test func(t *testing.T, at files)) {
	t.Run("directory", func(t *testing.T) { test(t, directory(t.TempDir())) })
	for name, folder := range map[string]string{"prefix": "a/b", "bucket": ""} {
		t.Run(name, func(t *testing.T) {
			b, _ := newBucket(t)
			b.Path = folder
			test(t, b)
		})
	}
}

// writeAll writes the same content to each of the named files.
func writeAll(t *testing.T, at files, content string, names ...string) {
	t.Helper()
	for _, name := range names {
		if err := write(t.Context(), at, name, []byte(content)); err != nil {
			t.Fatal(err)
		}
	}
}

// claimTarget marks a target as Pier's by locking and unlocking it.
func claimTarget(t *testing.T, at files) error {
	_, unlock, err := at.lock(t.Context())
	if err != nil {
		return err
	}
	return unlock()
}

func TestTargetWithOtherFilesIsRefused(t *testing.T) {
	eachTarget(t, func(t *testing.T, at files) {
		writeAll(t, at, stranger.Content, "images/vm.qcow2")
		err := claimTarget(t, at)
		if foreign, ok := errors.AsType[*disk.ForeignError](err); !ok || foreign.File != "images/vm.qcow2" {
			t.Errorf("claiming a target with a foreign file = %v, want a ForeignError that names the file", err)
		}
		if names, err := listFolder(t.Context(), at, ""); err != nil || len(names) != 1 {
			t.Errorf("the refused target has %v, %v, want only the foreign folder", names, err)
		}
		writeAll(t, at, "", string(disk.BackupMark)) // Create the marker file, as the error advises.
		if err := claimTarget(t, at); err != nil {
			t.Error(err)
		}
	})
}

func TestFilesOutsideTheBucketPrefixAreIgnored(t *testing.T) {
	b, _ := newBucket(t)
	writeAll(t, &bucket{Folder: &s3.Folder{Core: b.Core, Bucket: b.Bucket}}, stranger.Content, b.Path+"2/file", "file")
	if err := claimTarget(t, b); err != nil {
		t.Error(err)
	}
}

// A backup refuses a blobs folder that is a symbolic link to another program's blobs, because their file names look
// like Pier's own.
func TestLinkToOtherBlobsIsRefused(t *testing.T) {
	at, other := directory(t.TempDir()), t.TempDir()
	stranger.Files(t, other, "sha256/"+digest.FromString("other").Encoded())
	if err := os.Symlink(other, at.at("blobs")); err != nil {
		t.Fatal(err)
	}
	if _, ok := errors.AsType[*disk.ForeignError](claimTarget(t, at)); !ok {
		t.Error("claiming a target that links to another program's blobs returned no ForeignError, want one")
	}
}

// A second backup target can't share the first one's blobs folder, either by linking to it or by being its parent.
func TestTwoTargetsCannotShareABlobsFolder(t *testing.T) {
	first, second, above := directory(t.TempDir()), directory(t.TempDir()), directory(t.TempDir())
	blobs := above.at("blobs")
	err := errors.Join(os.Mkdir(blobs, 0o700), os.Symlink(blobs, first.at("blobs")), os.Symlink(blobs, second.at("blobs")),
		claimTarget(t, first), claimTarget(t, first))
	if err != nil {
		t.Fatal(err)
	}
	for _, at := range []directory{second, above} {
		if _, ok := errors.AsType[*disk.ForeignError](claimTarget(t, at)); !ok {
			t.Errorf("claiming %s, which shares another target's blobs, didn't cause a ForeignError", at)
		}
	}
}

func TestExpireKeepsOtherFiles(t *testing.T) {
	eachTarget(t, func(t *testing.T, at files) {
		if err := claimTarget(t, at); err != nil {
			t.Fatal(err)
		}

		const (
			old        = "points/2020-01-01T000000Z/"
			unfinished = "points/2020-01-02T000000Z/"
			newest     = "points/2021-01-01T000000Z/"
		)
		z, err := zstd.NewWriter(nil, zstd.WithZeroFrames(true))
		if err != nil {
			t.Fatal(err)
		}

		blob := blobFile(digest.FromString("unneeded"))
		own := []string{
			old + summaryFile, old + listFile, old + stateFile, unfinished + stateFile + ageSuffix + disk.TempSuffix,
			blob, blob + ageSuffix, blob + damagedSuffix, blob + disk.TempSuffix,
		}
		others := []string{
			"notes.txt", "points/notes.txt", "points/2019-01-01T000000Z", "points/survey/" + summaryFile, old + "notes.txt",
			old + "more/" + stateFile, "blobs/sha256/other", blob + ".bak", blobFile(digest.FromString("a")) + "/file",
			"writers/list.txt",
		}
		saved := digest.FromString("of a point that was renamed")
		others = append(others, blobFile(saved))

		writeAll(t, at, string(z.EncodeAll([]byte(saved+" 1\n"), nil)), "points/survey/"+listFile)
		writeAll(t, at, `{"time":"2020-01-01T00:00:00Z"}`, own...)
		writeAll(t, at, stranger.Content, others...)
		writeAll(t, at, `{"time":"2021-01-01T00:00:00Z"}`, newest+summaryFile)
		writeAll(t, at, string(z.EncodeAll(nil, nil)), newest+listFile)

		if err := (&Target{files: at}).Expire(t.Context(), Keep{days: 1}, ""); err != nil {
			t.Fatal(err)
		}

		for _, name := range own {
			if _, err := read(t.Context(), at, name); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("reading the expired file %s = %v, want fs.ErrNotExist", name, err)
			}
		}
		for _, name := range others {
			if got, err := read(t.Context(), at, name); string(got) != stranger.Content {
				t.Errorf("the foreign file %s = %q, %v, want it unchanged", name, got, err)
			}
		}
		if names, err := listFolder(t.Context(), at, "points"); err != nil || len(names) != 5 {
			t.Errorf("the points folder contains %v (error: %v), want everything but the unfinished backup", names, err)
		}
	})
}

func TestLockKeepsOtherObjectsAndUploads(t *testing.T) {
	b, clock := newBucket(t)
	if err := claimTarget(t, b); err != nil {
		t.Fatal(err)
	}

	writeAll(t, b, stranger.Content, "writers/list.txt")
	if _, err := b.NewMultipartUpload(t.Context(), b.Bucket, b.Key("blobs/video"), minio.PutObjectOptions{}); err != nil {
		t.Fatal(err)
	}

	clock.Advance(time.Hour)
	if err := claimTarget(t, b); err != nil {
		t.Fatal(err)
	}

	if _, err := read(t.Context(), b, "writers/list.txt"); err != nil {
		t.Error(err)
	}
	if left, err := b.ListMultipartUploads(t.Context(), b.Bucket, b.Path, "", "", "", 10); len(left.Uploads) != 1 {
		t.Errorf("incomplete uploads = %v, %v, want the foreign upload to remain", left.Uploads, err)
	}
}

func TestLayoutsKeepOtherFiles(t *testing.T) {
	dir, state := newDirAndState(t)
	stranger.Files(t, dir.at("images"), "vm.qcow2", "holidays/1.jpg", "exported/index.json", "exported/oci-layout")
	for _, name := range []string{"deleted", "annotated", "exported", "vm.qcow2"} {
		if err := dir.layout(t.Context(), path.Join("images", name), []byte("old")); err != nil {
			t.Fatal(err)
		}
	}

	stranger.Files(t, dir.at("images"), "annotated/notes.txt")
	stranger.HardLink(t, dir.at("images/deleted/index.json"))
	if err := dir.layout(t.Context(), "images/deleted", []byte("new")); err != nil {
		t.Fatal(err)
	}

	if err := (&run{to: dir}).writeLayouts(t.Context(), state.State, dir); err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{"images/deleted", "images/annotated/index.json"} {
		if _, err := os.Lstat(dir.at(name)); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("Lstat of the obsolete %s = %v, want fs.ErrNotExist", name, err)
		}
	}
}

// A user's copy of a layout also contains Pier's marker file, but it must be neither replaced nor removed.
func TestUsersCopyOfALayoutIsKept(t *testing.T) {
	dir, state := newDirAndState(t)
	err := errors.Join(dir.layout(t.Context(), "images/app", []byte("old")),
		os.Rename(dir.at("images/app"), dir.at("images/saved")),
		dir.layout(t.Context(), "images/saved", []byte("new")), (&run{to: dir}).writeLayouts(t.Context(), state.State, dir))
	if index, failed := read(t.Context(), dir, "images/saved/index.json"); err != nil || string(index) != "old" {
		t.Errorf("the copy's index = %q (errors: %v, %v), want it unchanged", index, err, failed)
	}
}

func TestWritesDoNotOverwriteLinkedFiles(t *testing.T) {
	for _, link := range stranger.Links() {
		dir, _ := newDirAndState(t)
		link(t, dir.at("blobs/sha256/a"))
		link(t, dir.at("blobs/sha256/a"+disk.TempSuffix))
		writeAll(t, dir, "new", "blobs/sha256/a")
	}
}

func TestLayoutsMarkerIsAsNewAsItsIndex(t *testing.T) {
	dir, _ := newDirAndState(t)
	marker := dir.at("images/app/" + layoutMark)
	longAgo := time.Now().AddDate(0, -2, 0)

	must(t, dir.layout(t.Context(), "images/app", []byte("old")))
	must(t, os.Chtimes(marker, longAgo, longAgo))
	must(t, dir.layout(t.Context(), "images/app", []byte("new")))

	info, err := os.Stat(marker)
	must(t, err)
	if info.ModTime().Before(longAgo.Add(time.Hour)) {
		t.Errorf("the marker was last written on %s, want it to be written with the layout", info.ModTime())
	}
}
