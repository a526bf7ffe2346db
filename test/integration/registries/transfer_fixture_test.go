package registries

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/images/transfer"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	testimage "pier/test/kit/image"
)

// object is a blob, or a manifest together with the objects that it references.
type object struct {
	v1.Descriptor
	data       []byte
	parts      []object
	isManifest bool
}

func blob(mediaType string, data []byte) object {
	return object{Descriptor: testimage.Describe(mediaType, data), data: data}
}

// layer returns a layer with random content.
func layer() object { return blob(v1.MediaTypeImageLayer, []byte(strings.Repeat(rand.Text(), 100))) }

func marshal(v any) []byte {
	data, _ := json.Marshal(v) // The tests pass only values that can be encoded.
	return data
}

// manifest returns a manifest or an index together with the objects that it references.
func manifest(built testimage.Blob, parts ...object) object {
	return object{Descriptor: built.Descriptor, data: built.Body, parts: parts, isManifest: true}
}

func descriptors(all []object) []v1.Descriptor {
	list := []v1.Descriptor{}
	for _, o := range all {
		list = append(list, o.Descriptor)
	}
	return list
}

func date(year int) time.Time { return time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC) }

// imageOfYear returns an image with the given creation year and layers. The last of its parts is its configuration.
func imageOfYear(year int, layers ...object) object {
	config := v1.Image{Created: new(date(year))}
	for _, l := range layers {
		config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, l.Digest)
	}
	c := blob(v1.MediaTypeImageConfig, marshal(config))
	built := testimage.Manifest{Config: c.Descriptor, Layers: descriptors(layers)}.Build()
	return manifest(built, append(layers, c)...)
}

func index(images ...object) object {
	return manifest(testimage.Index{Manifests: descriptors(images)}.Build(), images...)
}

// newSignature returns a referrer of the subject with random content.
func newSignature(subject object) object {
	c := blob("application/example.signature", []byte(rand.Text()))
	return manifest(testimage.Manifest{Config: c.Descriptor, Subject: &subject.Descriptor}.Build(), c)
}

func signatureTag(subject object) string { return "sha256-" + subject.Digest.Encoded() + ".sig" }

// all returns everything that an object references, recursively, followed by the object itself.
func (o object) all() (all []object) {
	for _, part := range o.parts {
		all = append(all, part.all()...)
	}
	return append(all, o)
}

// tree maps paths to file contents. It can be written as a directory or as a tar archive.
type tree map[string][]byte

// layout adds an OCI layout below dir. An image whose key begins with @ gets no name.
func (files tree) layout(dir string, images map[string]object) tree {
	var list []v1.Descriptor
	for _, name := range slices.Sorted(maps.Keys(images)) {
		d := images[name].Descriptor
		if name[0] != '@' {
			d.Annotations = map[string]string{v1.AnnotationRefName: name}
		}
		list = append(list, d)
		for _, o := range images[name].all() {
			files[path.Join(dir, "blobs/sha256", o.Digest.Encoded())] = o.data
		}
	}
	files[path.Join(dir, "oci-layout")] = []byte(`{"imageLayoutVersion":"1.0.0"}`)
	files[path.Join(dir, "index.json")] = testimage.Index{Manifests: list}.Build().Body
	return files
}

const top = "docker/registry/v2/"

// dataFile returns the path of an object's content in distribution's storage format.
func dataFile(o object) string {
	return top + "blobs/sha256/" + o.Digest.Encoded()[:2] + "/" + o.Digest.Encoded() + "/data"
}

func tagFile(repo, tag string) string {
	return top + "repositories/" + repo + "/_manifests/tags/" + tag + "/current/link"
}

// distribution adds a repository in distribution's storage format. An image whose key begins with @ gets no tag.
func (files tree) distribution(repo string, images map[string]object) tree {
	for tag, image := range images {
		if tag[0] != '@' {
			files[tagFile(repo, tag)] = []byte(image.Digest)
		}
		for _, o := range image.all() {
			links := map[bool]string{false: "_layers", true: "_manifests/revisions"}[o.isManifest]
			files[path.Join(top, "repositories", repo, links, "sha256", o.Digest.Encoded(), "link")] = []byte(o.Digest)
			files[dataFile(o)] = o.data
		}
	}
	return files
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// write writes the files to a new directory, with modification times in 2010, and returns the directory.
func (files tree) write(t testing.TB) string {
	dir := t.TempDir()
	for name, data := range files {
		name = filepath.Join(dir, name)
		must(t, os.MkdirAll(filepath.Dir(name), 0o755))
		must(t, os.WriteFile(name, data, 0o644))
		must(t, os.Chtimes(name, date(2010), date(2010)))
	}
	return dir
}

// tar returns a tar archive of the files, followed by an empty entry for each header in more.
func (files tree) tar(t testing.TB, more ...tar.Header) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		must(t, w.WriteHeader(&tar.Header{Name: "./" + name, Size: int64(len(files[name]))}))
		_, err := w.Write(files[name])
		must(t, err)
	}
	for _, h := range more {
		must(t, w.WriteHeader(&h))
	}
	must(t, w.Close())
	return out.Bytes()
}

func writeFile(t testing.TB, data []byte) string {
	return filepath.Join(tree{"file": data}.write(t), "file")
}

// importSite is a cluster of one node.
type importSite struct{ *harness.Cluster }

// inBubble runs a test against a single-node cluster in a synctest bubble, with the fake clock set to the year 2030.
func inBubble(t *testing.T, test func(t *testing.T, s importSite)) {
	bubble.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(date(2030)))
		test(t, importSite{harness.Start(t, 1)})
	})
}

// advanceClock advances the test's fake clock by d.
func (s importSite) advanceClock(d time.Duration) { time.Sleep(d) }

func (s importSite) tryImport(name string, o transfer.ImportOptions) (transfer.Result, error) {
	source, err := transfer.Open(s.T.Context(), name, transfer.OpenOptions{})
	if err != nil {
		return transfer.Result{}, err
	}
	defer func() { s.Must(source.Close()) }()
	return transfer.Import(s.T.Context(), source, s.Nodes[0].Control(), o)
}

// runImport imports a source and checks which images fail. Each expected failure is written as "IMAGE part of the
// reason".
func (s importSite) runImport(name string, o transfer.Options, failures ...string) transfer.Result {
	s.T.Helper()
	r, err := s.tryImport(name, transfer.ImportOptions{Options: o})
	s.Must(err)
	wantFailures(s.T, r, failures...)
	return r
}

func wantFailures(t testing.TB, r transfer.Result, failures ...string) {
	t.Helper()
	if !slices.EqualFunc(r.Failures, failures, func(got transfer.Failure, want string) bool {
		image, reason, _ := strings.Cut(want, " ")
		return got.Image == image && strings.Contains(got.Reason, reason)
	}) {
		t.Errorf("the transfer's failures = %v\nwant %q", r.Failures, failures)
	}
}

func wantError(t testing.TB, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("the operation returned the error %v, want one that contains %q", err, text)
	}
}

// wantImages checks that the site serves the images and all their parts. Each key is a tag, unless it begins with @.
func (s importSite) wantImages(repo string, images map[string]object) {
	s.T.Helper()
	get := func(path string, want object) {
		s.T.Helper()
		if got, _, err := s.Nodes[0].Want(200, "GET", "/v2/"+repo+path, nil); err != nil || !bytes.Equal(got, want.data) {
			s.T.Errorf("GET %s%s didn't return the expected content (error: %v)", repo, path, err)
		}
	}
	for tag, image := range images {
		if tag[0] != '@' {
			get("/manifests/"+tag, image)
		}
		for _, o := range image.all() {
			get(map[bool]string{false: "/blobs/", true: "/manifests/"}[o.isManifest]+o.Digest.String(), o)
		}
	}
}

// wantTags checks a repository's tags, apart from signature tags. The string want lists them newest first as TAG=YEAR.
func (s importSite) wantTags(repo, want string) {
	s.T.Helper()
	tags, err := s.Nodes[0].Control().Tags(s.T.Context(), repo)
	var got []string
	for _, tag := range tags {
		if !strings.HasPrefix(tag.Name, "sha256-") {
			got = append(got, fmt.Sprint(tag.Name, "=", tag.Pushed.UTC().Year()))
		}
	}
	if strings.Join(got, " ") != want || err != nil {
		s.T.Errorf("the repository %s has the tags %q, want %q (error: %v)", repo, got, want, err)
	}
}

// wantNoManifest checks that a repository doesn't have a manifest.
func (s importSite) wantNoManifest(repo string, o object) {
	s.T.Helper()
	if _, _, err := s.Nodes[0].Want(404, "GET", "/v2/"+repo+"/manifests/"+o.Digest.String(), nil); err != nil {
		s.T.Error(err)
	}
}

// push pushes images as a client does.
func (s importSite) push(repo string, images map[string]object) {
	s.T.Helper()
	put := func(reference string, o object) {
		_, _, err := s.Nodes[0].Want(201, "PUT", "/v2/"+repo+"/manifests/"+reference, o.data)
		s.Must(err)
	}
	for _, tag := range slices.Sorted(maps.Keys(images)) {
		for _, o := range images[tag].all() {
			if o.isManifest {
				put(o.Digest.String(), o)
			} else {
				s.Must(s.Nodes[0].PushBlob(repo, o.Digest, o.data))
			}
		}
		if tag[0] != '@' {
			put(tag, images[tag])
		}
	}
}

// selecting returns options that select images by patterns, and store them under the name as.
func selecting(as string, patterns ...string) transfer.Options {
	return transfer.Options{Patterns: patterns, As: as}
}

// respondLate is an upstream.Fault for tests in a bubble. It responds correctly, but only after ten seconds.
func respondLate(w http.ResponseWriter, r *http.Request, next http.Handler) {
	time.Sleep(10 * time.Second)
	next.ServeHTTP(w, r)
}
