package transfer

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// readCompressed returns the content of the only file in an archive from testdata/compressed. Each of those archives
// was written by the tool that it is named after.
func readCompressed(t *testing.T, f *os.File) (string, error) {
	a, err := openArchive(t.Context(), f)
	if err != nil {
		return "", err
	}

	data, _, err := readFile(a, "file", 100)
	return string(data), errors.Join(err, a.Close())
}

func openCompressed(t *testing.T, name string) *os.File {
	f, err := os.Open(filepath.Join("testdata/compressed", name))
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// pipeOf closes f, and returns a pipe that holds up to limit bytes of it.
func pipeOf(t *testing.T, f *os.File, limit int64) *os.File {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}

	_, err = io.Copy(w, io.LimitReader(f, limit))
	if err := errors.Join(err, w.Close(), f.Close()); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestCompressedArchives(t *testing.T) {
	for _, name := range []string{"gzip", "zstd", "pzstd", "xz", "bzip2"} {
		sources := map[string]*os.File{"file": openCompressed(t, name), "pipe": pipeOf(t, openCompressed(t, name), 1000)}
		for kind, f := range sources {
			if got, err := readCompressed(t, f); got != "hello\n" || err != nil {
				t.Errorf("%s from a %s: got %q, %v", name, kind, got, err)
			}
		}

		if _, err := readCompressed(t, pipeOf(t, openCompressed(t, name), 60)); !errors.Is(err, errTruncated) {
			t.Errorf("truncated %s: got %v", name, err)
		}
	}
}

func TestDecoderMemoryIsBounded(t *testing.T) {
	for _, tool := range []string{"zstd", "xz"} {
		_, err := readCompressed(t, openCompressed(t, tool+"-large-window"))
		if err == nil || !strings.Contains(err.Error(), tool+" -d") {
			t.Errorf("%s: got %v", tool, err)
		}
	}
}

// A bundle of 150,000 images has about 540,000 files.
func TestArchiveIndexesALargeBundle(t *testing.T) {
	a := archiveOf(nil)
	for i := range 540_000 {
		if err := a.add(&tar.Header{Typeflag: tar.TypeReg, Name: strconv.Itoa(i)}, 0); err != nil {
			t.Fatal(err)
		}
	}
}

func TestExportSharesTheLimitsOfImport(t *testing.T) {
	w, err := newBundleWriter(nil, "dry-run.tar", bundleList{})
	if err != nil {
		t.Fatal(err)
	}

	w.filesLeft = 1
	if err := w.PushBlob(t.Context(), "app", model.Blob{Digest: digest.FromString("1")}, nil); err != nil {
		t.Error(err)
	}
	if err := w.PushBlob(t.Context(), "app", model.Blob{Digest: digest.FromString("2")}, nil); err == nil {
		t.Error("the export accepted too many files")
	}

	unreadable := delivery{Name: strings.Repeat("x", maxEntrySize+1<<20)}
	if err := w.writeList(listFile, unreadable, &bundleList{}); err == nil {
		t.Error("the export accepted a list that an import refuses")
	}
}

// The list exceeds both maxEntrySize and freeEntries.
func TestLargeListSurvivesARoundTrip(t *testing.T) {
	d := digest.FromString("image")
	repo := delivered{Tags: map[string]digest.Digest{"1": d}, Lacking: []digest.Digest{d}}
	for range 120_000 {
		repo.Manifests = append(repo.Manifests, d)
	}

	origins := map[digest.Digest]origin{d: {Bundle: "monday.tar", Repositories: []string{"app"}}}
	want := bundleList{
		Version:      listVersion,
		delivery:     delivery{Name: "tuesday.tar", Changes: imageSet{"app": {{Tag: "2", Digest: d}}}},
		Previous:     &delivery{Name: "monday.tar", Changes: imageSet{"app": {{Tag: "1", Digest: d}}}},
		Borrowed:     origins,
		Repositories: map[string]delivered{"app": repo},
		Blobs:        origins,
	}

	for _, value := range []any{want, want.delivery, repo} {
		for field, content := range reflect.ValueOf(value).Fields() {
			if content.IsZero() {
				t.Errorf("set %T.%s in this test, to check that it is decoded", value, field.Name)
			}
		}
	}

	data, err := json.Marshal(want)
	if err != nil {
		t.Fatal(err)
	}

	var got bundleList
	if err := decodeList(bytes.NewReader(data), int64(len(data)), &got); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(got, want) {
		t.Error("the decoded list differs")
	}
}

func TestMalformedListsAreRefused(t *testing.T) {
	for _, text := range []string{``, `[]`, `{}{}`, `{"manifests":{}}`, `{"manifests":[{}`, `{"manifests":[{}]`} {
		if err := decodeList(strings.NewReader(text), int64(len(text)), &index{}); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}
