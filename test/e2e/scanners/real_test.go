//go:build e2e

package scanners

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/cmd/pier/scan"
	"pier/images/transfer"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/process"
)

var update = flag.Bool("update", false, "record the scanners' output in testdata")

// realScanner says how to run a scanner without Pier.
type realScanner struct {
	name          string
	buildDatabase func(*testing.T)
	// args make the scanner read the OCI layout in ./image. The caller appends the output format.
	args string
	// formats holds the scanner's names for its output formats, in the same order as the variable extensions.
	formats []string
}

var realScanners = []realScanner{
	{"grype", buildGrypeDatabase, "oci-dir:image -o", []string{"json", "cyclonedx-json", "sarif"}},
	{"trivy", buildTrivyDatabase, "image --input image --scanners vuln -f", []string{"json", "cyclonedx", "sarif"}},
}

func TestPierReportsTheSameFindingsAsRealScanners(t *testing.T) {
	pier, err := process.Build(t.Context(), t.TempDir())
	must(t, err)

	for _, scanner := range realScanners {
		t.Run(scanner.name, func(t *testing.T) { scanner.test(t, pier) })
	}
}

func (s realScanner) test(t *testing.T, pier string) {
	t.Setenv("HOME", t.TempDir())
	s.buildDatabase(t)

	node := startNode(t)
	hub := addUpstream(t, node)

	pushed := newImage(t, "team/app", "amd64", exampleFiles())
	clean := newImage(t, "team/clean", "amd64", map[string]string{"hello.txt": "hello"})
	patched := newImage(t, "team/patched", "amd64", patchedFiles())
	for _, img := range []harness.Image{pushed, clean, patched} {
		must(t, node.Push(img))
	}

	mirrored := newImage(t, "hub/base", "arm64", exampleFiles())
	hub.Put("base", mirrored.Tag, mirrored.Manifest, mirrored.Blobs)
	must(t, node.Pull(mirrored))

	want := map[string]map[finding]int{}
	for _, img := range []harness.Image{pushed, clean, patched, mirrored} {
		want[img.Repo] = ownFindings(t, s.scanDirectly(t, node, img, "json"))
	}
	if counts := countsOf(want[mirrored.Repo]); counts != exampleCounts {
		t.Fatalf("findings of the scanner when run without Pier = %+v, want %+v", counts, exampleCounts)
	}

	if *update {
		s.record(t, node, pushed, s.name)
		s.record(t, node, clean, s.name+"-clean")
	}

	t.Setenv("PIER_SERVER", node.URL())
	t.Setenv("PIER_TOKEN", addRobot(t, node, "scanner"))
	earlierRequests := hub.Count()

	for _, isSecond := range []bool{false, true} {
		lines := slices.Collect(bytes.Lines(run(t, pier, "scan", "run", "**", "--with", s.name, "-o", "json")))
		if len(lines) != len(want) {
			t.Fatalf("pier scan run printed %s, want %d results", lines, len(want))
		}

		for _, line := range lines {
			var result scan.Result
			must(t, json.Unmarshal(line, &result))

			hasMisleadingSBOM := s.name == "grype" && result.Repository == patched.Repo
			if result.FromSBOM != (isSecond && !hasMisleadingSBOM) {
				t.Errorf("FromSBOM = %t, want %t (second scan: %t): %s", result.FromSBOM, !result.FromSBOM, isSecond, line)
			}
			wantSameFindings(t, node, result, want[result.Repository])
		}
	}

	if requests := hub.Count() - earlierRequests; requests > 0 {
		t.Errorf("the scans caused %d requests to the upstream, want none", requests)
	}
}

// Grype names its image differently for each kind of input and each format.
func TestRealReportsCountOnlyForTheirOwnImage(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("GRYPE_REGISTRY_INSECURE_USE_HTTP", "true")
	buildGrypeDatabase(t)

	node := startNode(t)
	scanned := newImage(t, "team/app", "amd64", exampleFiles())
	must(t, node.Push(scanned))
	name := "registry:" + strings.TrimPrefix(node.URL(), "http://") + "/team/app"

	sbom := filepath.Join(t.TempDir(), "sbom.json")
	run(t, "grype", name+":1", "-o", "cyclonedx-json="+sbom)

	for _, input := range []string{name + ":1", name + "@" + scanned.Digest.String(), "sbom:" + sbom} {
		for _, format := range []string{"json", "cyclonedx-json"} {
			wantProofOnlyFor(t, node, scanned, format+" of "+input, run(t, "grype", input, "-o", format))
		}
	}
}

// wantSameFindings checks that the counts from `pier scan run` and the results of Pier's search match the scanner's own
// findings.
func wantSameFindings(t *testing.T, node *harness.Node, result scan.Result, want map[finding]int) {
	if tallyOf(result.Findings) != countsOf(want) {
		t.Errorf("%s: Pier counts %+v, want the scanner's own counts %+v",
			result.Repository, *result.Findings, countsOf(want))
	}

	got := map[finding]int{}
	for _, a := range advisories {
		found, err := client.Find.Do(t.Context(), node.Control(), client.FindRequest{Text: a.cve, Pattern: result.Repository})
		must(t, err)

		if found.Searched.NotScanned > 0 || found.Searched.Unreadable > 0 {
			t.Fatalf("%s: search coverage = %+v, want no unscanned or unreadable images", result.Repository, found.Searched)
		}
		for _, m := range found.Matches {
			got[finding{m.ID, m.Package, m.Version, m.Severity, m.Fixed}]++
		}
	}

	// Accept lower counts than the scanner's, because Pier's search may list a package once even if it is installed twice.
	if !maps.EqualFunc(got, want, func(listed, installed int) bool { return listed <= installed }) {
		t.Errorf("%s: Pier's search finds\n%v, want the scanner's own findings\n%v", result.Repository, got, want)
	}
}

// scanDirectly runs the scanner on an image without `pier scan run`, and returns its report in the given format.
func (s realScanner) scanDirectly(t *testing.T, node *harness.Node, img harness.Image, format string) []byte {
	cmd := exec.Command(s.name, append(strings.Fields(s.args), format)...)
	cmd.Dir = t.TempDir()

	must(t, transfer.WriteLayout(t.Context(), node.Control(), img.Repo, img.Digest, filepath.Join(cmd.Dir, "image")))
	return outputOf(t, cmd)
}

// record saves the scanner's output in each format, without the paths of this machine.
func (s realScanner) record(t *testing.T, node *harness.Node, img harness.Image, name string) {
	temporary := regexp.MustCompile(regexp.QuoteMeta(filepath.Dir(t.TempDir())) + `/\d+`)

	for i, format := range s.formats {
		data := temporary.ReplaceAll(s.scanDirectly(t, node, img, format), []byte("/example"))

		var compact bytes.Buffer
		must(t, json.Compact(&compact, data))
		compact.WriteByte('\n')
		must(t, os.WriteFile(filepath.Join("testdata", name+extensions[i]), compact.Bytes(), 0o644))
	}
}

func run(t *testing.T, program string, args ...string) []byte {
	t.Helper()
	return outputOf(t, exec.Command(program, args...))
}

func outputOf(t *testing.T, cmd *exec.Cmd) []byte {
	t.Helper()

	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%.200s failed: %v\n%s%s", cmd, err, out, &stderr)
	}
	return out
}

// exampleFiles describes a Debian system with a Python package that is installed twice.
func exampleFiles() map[string]string {
	return map[string]string{
		"etc/debian_version": "12.5\n",
		"etc/os-release":     "ID=debian\nVERSION_ID=\"12\"\nNAME=\"Debian GNU/Linux\"\n",
		"var/lib/dpkg/status": debianPackage("libssl3", "openssl", "3.0.11-1~deb12u2") +
			debianPackage("openssl", "openssl", "3.0.11-1~deb12u2") +
			debianPackage("zlib1g", "zlib", "1:1.2.13.dfsg-1"),
		"srv/api/site-packages/flask-2.3.2.dist-info/METADATA": pythonPackage("flask", "2.3.2"),
		"srv/web/site-packages/flask-2.3.2.dist-info/METADATA": pythonPackage("flask", "2.3.2"),
	}
}

// patchedFiles adds a Python package that belongs to a Debian package, so that only Debian's advisories apply to it.
func patchedFiles() map[string]string {
	const metadata = "usr/lib/python3/dist-packages/urllib3-1.26.12.egg-info/PKG-INFO"

	files := exampleFiles()
	files[metadata] = pythonPackage("urllib3", "1.26.12")
	files["var/lib/dpkg/status"] += debianPackage("python3-urllib3", "python-urllib3", "1.26.12-1+deb12u1")
	files["var/lib/dpkg/info/python3-urllib3.list"] = "/" + metadata + "\n"
	files["var/lib/dpkg/info/python3-urllib3.md5sums"] = strings.Repeat("0", 32) + "  " + metadata + "\n"
	return files
}

func debianPackage(name, source, version string) string {
	return fmt.Sprintf("Package: %s\nStatus: install ok installed\nArchitecture: all\nSource: %s\nVersion: %s\n\n",
		name, source, version)
}

func pythonPackage(name, version string) string {
	return fmt.Sprintf("Metadata-Version: 2.1\nName: %s\nVersion: %s\n", name, version)
}

// newImage returns an image with one layer, which holds the given files.
func newImage(t *testing.T, repo, architecture string, files map[string]string) harness.Image {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		must(t, w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(files[name]))}))
		_, err := w.Write([]byte(files[name]))
		must(t, err)
	}
	must(t, w.Close())
	layer := image.NewBlob(v1.MediaTypeImageLayer, archive.Bytes())

	settings, err := json.Marshal(v1.Image{
		OS: "linux", Architecture: architecture,
		RootFS: v1.RootFS{Type: "layers", DiffIDs: []digest.Digest{layer.Digest}},
	})
	must(t, err)
	config := image.NewBlob(v1.MediaTypeImageConfig, settings)

	manifest := image.Manifest{Config: config.Descriptor, Layers: image.Descriptors(layer)}.Build()
	return harness.Image{
		Repo: repo, Tag: "1", Blobs: image.ByDigest(layer, config), Manifest: manifest.Body, Digest: manifest.Digest,
	}
}
