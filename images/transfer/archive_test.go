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
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/model"
	"pier/test/kit/diff"
	"pier/test/kit/tier"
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

func TestCompressedArchivesAreDecompressed(t *testing.T) {
	for _, name := range []string{"gzip", "zstd", "pzstd", "xz", "bzip2"} {
		sources := map[string]*os.File{"file": openCompressed(t, name), "pipe": pipeOf(t, openCompressed(t, name), 1000)}
		for kind, f := range sources {
			if got, err := readCompressed(t, f); got != "hello\n" || err != nil {
				t.Errorf("reading a %s archive from a %s = %q, %v, want hello", name, kind, got, err)
			}
		}

		if _, err := readCompressed(t, pipeOf(t, openCompressed(t, name), 60)); !errors.Is(err, errTruncated) {
			t.Errorf("reading a truncated %s archive = %v, want errTruncated", name, err)
		}
	}
}

func TestDecoderMemoryIsBounded(t *testing.T) {
	for _, tool := range []string{"zstd", "xz"} {
		_, err := readCompressed(t, openCompressed(t, tool+"-large-window"))
		if err == nil || !strings.Contains(err.Error(), tool+" -d") {
			t.Errorf("reading a %s archive with a large window = %v, want advice to decompress it first", tool, err)
		}
	}
}

// The archive reader must be able to index a very large bundle. One with 150,000 images has about 540,000 files.
func TestArchiveIndexesALargeBundle(t *testing.T) {
	tier.Full(t)

	a := archiveOf(nil)
	for i := range 540_000 {
		if err := a.add(&tar.Header{Typeflag: tar.TypeReg, Name: strconv.Itoa(i)}, 0); err != nil {
			t.Fatal(err)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func dryRunWriter(t *testing.T) *bundleWriter {
	t.Helper()

	scratch, err := newScratchFile(t.TempDir())
	must(t, err)
	t.Cleanup(func() { _ = scratch.file.Close() })

	w, err := newBundleWriter(nil, "dry-run.tar", newLedger(scratch, ""))
	must(t, err)
	return w
}

func TestExportSharesTheLimitsOfImport(t *testing.T) {
	w := dryRunWriter(t)

	w.filesLeft = 1
	if err := w.PushBlob(t.Context(), "app", model.Blob{Digest: digest.FromString("1")}, nil); err != nil {
		t.Error(err)
	}
	if err := w.PushBlob(t.Context(), "app", model.Blob{Digest: digest.FromString("2")}, nil); err == nil {
		t.Error("PushBlob succeeded although the bundle's file limit was reached, want an error")
	}

	w.list.latest.name = strings.Repeat("x", maxEntrySize+1<<20)
	if err := w.finish(t.Context(), &Exported{}); err == nil {
		t.Error("the export finished although its list has an entry too large to import, want an error")
	}
}

// A bundle's list of contents must be decoded correctly even if it exceeds both maxEntrySize and freeEntries.
func TestLargeListSurvivesARoundTrip(t *testing.T) {
	d := digest.FromString("image")
	repo := delivered{Tags: map[string]digest.Digest{"1": d}, Lacking: []digest.Digest{d}}
	for range 120_000 {
		repo.Manifests = append(repo.Manifests, d)
	}

	origins := map[digest.Digest]origin{d: {Bundle: "monday.tar", Repositories: []string{"app"}}}
	want := bundleList{
		Version: listVersion,
		Name:    "tuesday.tar", Changes: imageSet{"app": {{Tag: "2", Digest: d}}},
		Previous:     &delivery{Name: "monday.tar", Changes: imageSet{"app": {{Tag: "1", Digest: d}}}},
		Borrowed:     origins,
		Repositories: map[string]delivered{"app": repo},
		Blobs:        origins,
	}

	for _, value := range []any{want, want.delivery, repo} {
		for field, content := range reflect.ValueOf(value).Fields() {
			if content.IsZero() {
				t.Errorf("the test data leaves %T.%s empty, want every field set so that its decoding is checked",
					value, field.Name)
			}
		}
	}

	data, err := json.Marshal(want)
	if err != nil {
		t.Fatal(err)
	}

	// The decoder drops the fields that an import doesn't need, so remove them from the expected list.
	want.Blobs = nil
	want.Repositories["app"] = delivered{Lacking: repo.Lacking}

	var got bundleList
	if err := decodeList(bytes.NewReader(data), int64(len(data)), got.decode); err != nil {
		t.Fatal(err)
	}
	if differences := diff.Of(want, got); differences != "" {
		t.Errorf("the decoded list differs %s", differences)
	}
}

// The streamed encoding of a bundleList must stay compatible with version 0.1.0, which reads and writes the whole list
// with encoding/json.
func TestStreamedListKeepsItsFormat(t *testing.T) {
	const mediaType = "application/vnd.oci.image.manifest.v1+json"
	config := digest.FromString("{}")
	body := `{"schemaVersion":2,"layers":[],"config":{"mediaType":"application/vnd.oci.image.config.v1+json",` +
		`"size":2,"digest":"` + config.String() + `"}}`

	d := digest.FromString(body)
	images := []Image{{Tag: "1", Digest: d}}
	content := delivered{Tags: map[string]digest.Digest{"1": d}, Manifests: []digest.Digest{d}}
	monday := bundleList{
		Version: listVersion,
		Name:    "monday.tar", Changes: imageSet{"old": images},
		Repositories: map[string]delivered{"old": content},
		Blobs:        map[digest.Digest]origin{config: {Bundle: "monday.tar", Repositories: []string{"old"}}},
	}
	data, err := json.Marshal(monday)
	must(t, err)

	w := dryRunWriter(t)
	must(t, w.earlier.read(t.Context(), archiveOf(map[string]string{listFile: string(data)})))

	for repo, changedTag := range map[string]string{"old": "", "new": "1"} {
		_, err := w.Tags(t.Context(), repo)
		must(t, err)
		_, err = w.HasBlob(t.Context(), repo, config)
		must(t, err)

		push := model.ManifestPush{MediaType: mediaType, Digest: d, Body: []byte(body), Tag: changedTag}
		must(t, w.PushManifest(t.Context(), repo, push))
		must(t, w.finishRepository(repo))
		if len(w.repos) > 0 {
			t.Errorf("the bundle writer still holds the finished repository %s in memory, want it released", repo)
		}
	}

	at, err := w.scratch.add(w.encodeList)
	must(t, err)
	got, err := io.ReadAll(w.scratch.open(at))
	must(t, err)

	want, err := json.Marshal(bundleList{
		Version: listVersion,
		Name:    "dry-run.tar", Changes: imageSet{"new": images},
		Previous:     &monday.delivery,
		Borrowed:     monday.Blobs,
		Repositories: map[string]delivered{"new": content, "old": content},
		Blobs:        map[digest.Digest]origin{config: {Bundle: "monday.tar", Repositories: []string{"new", "old"}}},
	})
	must(t, err)
	if !bytes.Equal(got, want) {
		t.Errorf("the encoded list differs:\n got %s\nwant %s", got, want)
	}
}

func TestMalformedListsAreRefused(t *testing.T) {
	for _, text := range []string{``, `[]`, `{}{}`, `{"manifests":{}}`, `{"manifests":[{}`, `{"manifests":[{}]`} {
		if err := decodeList(strings.NewReader(text), int64(len(text)), new(index).decode); err == nil {
			t.Errorf("the malformed list %q was accepted, want an error", text)
		}
	}
}

// detectIn packs a layout with the image app:1 into each of the folders, and opens the resulting archive.
func detectIn(t *testing.T, folders ...string) (Opened, error) {
	manifest := `{"schemaVersion":2,"config":{"digest":"` + digest.FromString("{}").String() + `","size":2}}`
	d := digest.FromString(manifest)
	index := `{"manifests":[{"digest":"` + d.String() + `","annotations":{"io.containerd.image.name":"app:1"}}]}`

	var packed bytes.Buffer
	w := tar.NewWriter(&packed)
	for _, folder := range folders {
		for name, content := range map[string]string{v1.ImageIndexFile: index, blobPath("", d): manifest} {
			must(t, w.WriteHeader(&tar.Header{Name: folder + name, Size: int64(len(content))}))
			_, err := io.WriteString(w, content)
			must(t, err)
		}
	}
	must(t, w.Close())

	a, err := readArchive(bytes.NewReader(packed.Bytes()), int64(packed.Len()))
	must(t, err)

	blobs := 0
	must(t, a.eachFile("blobs/sha256", func(string) error { blobs++; return nil }))

	source, err := detect(t.Context(), a, OpenOptions{})
	if err == nil && (blobs != 1 || !exists(a, blobPath("", d))) {
		t.Errorf("the layout in %q lists %d blobs, want only the manifest, and that it can be opened", folders, blobs)
	}
	return source, err
}

func TestLayoutMayBeInAFolderOfTheArchive(t *testing.T) {
	for _, folders := range [][]string{{""}, {"web/"}, {"./home/ci/web/"}, {"copy/", ""}} {
		source, err := detectIn(t, folders...)
		if err != nil {
			t.Fatalf("opening an archive with layouts in %q: %v", folders, err)
		}

		if images, err := source.Images(t.Context(), "app"); err != nil || len(images) != 1 || images[0].Tag != "1" {
			t.Errorf("the images of app with layouts in %q = %+v, %v, want the tag 1", folders, images, err)
		}
	}

	if _, err := detectIn(t, "web/", "db/"); err == nil || !strings.Contains(err.Error(), `such as "web" and "db"`) {
		t.Errorf("opening an archive with two layouts = %v, want an error that names both folders", err)
	}
}
