//go:build e2e

package replication

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/opencontainers/go-digest"

	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/ociclient"
	"pier/test/kit/ports"
	"pier/test/kit/process"
	"pier/test/kit/wait"
)

const patience = 2 * time.Minute

// pier is the path of the binary under test.
var pier string

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "pier-replication")
	if err != nil {
		log.Fatal(err)
	}

	pier, err = process.Build(context.Background(), dir)
	if err != nil {
		log.Fatal(err)
	}

	code := m.Run()
	_ = os.RemoveAll(dir)
	os.Exit(code)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// program is a process that ends with the test at the latest.
type program struct {
	pid     int
	logPath string
	kill    func()
}

func startProgram(t testing.TB, env []string, name string, args ...string) *program {
	out, err := os.Create(filepath.Join(t.TempDir(), "output"))
	must(t, err)
	defer func() { _ = out.Close() }()

	cmd := exec.Command(name, args...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stdout = out
	cmd.Stderr = out
	must(t, cmd.Start())

	kill := sync.OnceFunc(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	t.Cleanup(kill)
	return &program{pid: cmd.Process.Pid, logPath: out.Name(), kill: kill}
}

func (p *program) output() string {
	text, _ := os.ReadFile(p.logPath)
	return string(text)
}

func addAdministrator(t testing.TB, node *process.Node) {
	_, err := node.PierWithInput(t.Context(), "the administrator's password", "user", "add", "root", "--password-stdin")
	must(t, err)
}

func addRobot(t testing.TB, node *process.Node, name, grant string) (secret string) {
	secret, err := node.Pier(t.Context(), "robot", "add", name, "--grant", grant)
	must(t, err)
	return secret
}

// source is a cluster with three robots: ci may change everything, scanner may scan, and replicator may only pull.
type source struct {
	*process.Cluster
	t       testing.TB
	secrets map[string]string
}

func startSource(t testing.TB, nodes int) *source {
	s := &source{Cluster: process.StartForTest(t, process.Config{Binary: pier, Nodes: nodes}), t: t}
	addAdministrator(t, s.Nodes[0])

	s.secrets = map[string]string{
		"ci":         addRobot(t, s.Nodes[0], "ci", "admin:**"),
		"scanner":    addRobot(t, s.Nodes[0], "scanner", "scan:**"),
		"replicator": addRobot(t, s.Nodes[0], "replicator", "pull:team/**"),
	}
	return s
}

func (s *source) as(robot string, via *process.Node) *harness.Client {
	return &harness.Client{
		Name:        via.Name,
		BaseURL:     func() string { return via.URL },
		HTTP:        &http.Client{Timeout: patience},
		Credentials: ociclient.Basic(robot, s.secrets[robot])}
}

func (s *source) push(img harness.Image) harness.Image {
	s.t.Helper()
	must(s.t, s.as("ci", s.Nodes[0]).Push(img))
	return img
}

// newReport returns a report with a new finding. A rescan with the same findings causes no event.
func newReport(img harness.Image) harness.Image {
	const format = `{"descriptor":{"name":"grype"},"matches":[{"vulnerability":{"id":"CVE-%x","severity":"Low"}}]}`
	return harness.NewAttachment(img, "application/vnd.grype.report+json", fmt.Appendf(nil, format, image.RandomBytes(8)))
}

// rescan attaches a report that replaces the last one.
func (s *source) rescan(img harness.Image) harness.Image {
	s.t.Helper()
	report := newReport(img)
	must(s.t, s.as("scanner", s.Nodes[0]).Push(report))
	return report
}

// signatureOf signs an image, and describes the subject completely, as zot demands.
func signatureOf(subject harness.Image, sign func(digest.Digest) cosign.Artifact) harness.Image {
	a := sign(subject.Digest)
	if a.Manifest.Subject != nil {
		var typed struct{ MediaType string }
		_ = json.Unmarshal(subject.Manifest, &typed)
		a.Manifest.Subject = new(image.Describe(typed.MediaType, subject.Manifest))
	}

	img := harness.Image{Repo: subject.Repo, Tag: a.Tag, Digest: a.Digest(), Manifest: a.Body(), Blobs: a.Blobs}
	if img.Tag == "" {
		img.Tag = img.Digest.String()
	}
	return img
}

// exportArgs returns a command line that copies the release tags from team/ to acme/.
func exportArgs(d *destination, flags ...string) []string {
	return slices.Concat([]string{"export", d.url, "team/**:v*", "--as", "acme"}, d.flags(), flags)
}

func (s *source) environment(via *process.Node) []string {
	return []string{"PIER_SERVER=" + via.URL, "PIER_TOKEN=" + s.secrets["replicator"]}
}

// command returns a pier command that runs as the robot replicator.
func (s *source) command(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), pier, args...)
	cmd.Env = append(os.Environ(), s.environment(s.Nodes[0])...)
	return cmd
}

// job is a running `pier export --follow`. It compares all images only at its start.
type job struct {
	*program
	t       testing.TB
	metrics string
}

func (s *source) follow(d *destination, via *process.Node) *job {
	metrics := ports.Address(s.t)
	args := exportArgs(d, "--follow", "--every", "30d", "--metrics-listen", metrics)

	return &job{program: startProgram(s.t, s.environment(via), pier, args...), t: s.t, metrics: metrics}
}

// checkCurrent returns an error unless the job's metric says that all changes before a time have arrived.
func (j *job) checkCurrent(before time.Time) error {
	resp, err := http.Get("http://" + j.metrics + "/metrics")
	if err != nil {
		return fmt.Errorf("%w\n%s", err, j.output())
	}
	defer func() { _ = resp.Body.Close() }()

	body, readErr := io.ReadAll(resp.Body)
	_, value, _ := strings.Cut(string(body), "} ")
	seconds, parseErr := strconv.ParseFloat(strings.TrimSpace(value), 64)
	if err := errors.Join(readErr, parseErr); err != nil {
		return err
	}

	if current := time.Unix(int64(seconds), 0); !current.After(before) {
		return fmt.Errorf("the destination is current only until %v\n%s", current, j.output())
	}
	return nil
}

func (j *job) catchUp() {
	j.t.Helper()

	now := time.Now()
	wait.Until(j.t, patience, "the destination is current", func() error { return j.checkCurrent(now) })
}

func (j *job) awaitOutput(text string) {
	j.t.Helper()

	wait.Until(j.t, patience, "the job prints "+text, func() error {
		if output := j.output(); !strings.Contains(output, text) {
			return errors.New(output)
		}
		return nil
	})
}

// repository reads one repository with go-containerregistry, which shares no code with the command under test.
type repository struct {
	t      testing.TB
	name   name.Repository
	puller *remote.Puller
	// options are for the functions that a Puller lacks.
	options []remote.Option
}

func openRepository(t testing.TB, url, repo string, options ...remote.Option) repository {
	_, host, _ := strings.Cut(url, "://")
	parsed, err := name.NewRepository(host + "/" + repo)
	must(t, err)

	puller, err := remote.NewPuller(options...)
	must(t, err)
	return repository{t: t, name: parsed, puller: puller, options: append(options, remote.Reuse(puller))}
}

func (s *source) repository(repo string) repository {
	login := &authn.Basic{Username: "replicator", Password: s.secrets["replicator"]}
	return openRepository(s.t, s.Nodes[0].URL, repo, remote.WithAuth(login))
}

// repository opens the repository to which the export copies one of the source's.
func (d *destination) repository(sourceRepo string) repository {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(d.ca.PEM()))

	return openRepository(d.t, d.url, strings.Replace(sourceRepo, "team/", "acme/", 1),
		remote.WithAuth(&authn.Basic{Username: user, Password: d.password}),
		remote.WithTransport(&http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}))
}

func (r repository) tags() []string {
	tags, err := r.puller.List(r.t.Context(), r.name)
	must(r.t, err)
	return tags
}

// resolve returns the digest of a tag, or "" if the tag doesn't exist.
func (r repository) resolve(tag string) digest.Digest {
	descriptor, err := r.puller.Get(r.t.Context(), r.name.Tag(tag))
	if err != nil && strings.Contains(err.Error(), "_UNKNOWN") {
		return ""
	}

	must(r.t, err)
	return digest.Digest(descriptor.Digest.String())
}

// download reads and verifies a manifest and its blobs, and returns the manifests that it lists.
func (r repository) download(d digest.Digest) (children []digest.Digest) {
	descriptor, err := r.puller.Get(r.t.Context(), r.name.Digest(d.String()))
	must(r.t, err)

	if descriptor.MediaType.IsIndex() {
		index, err := descriptor.ImageIndex()
		must(r.t, err)
		return digestsIn(r.t, index)
	}

	img, err := descriptor.Image()
	must(r.t, err)
	manifest, err := img.Manifest()
	must(r.t, err)

	for _, blob := range append(manifest.Layers, manifest.Config) {
		layer, err := r.puller.Layer(r.t.Context(), r.name.Digest(blob.Digest.String()))
		must(r.t, err)
		content, err := layer.Compressed()
		must(r.t, err)

		_, err = io.Copy(io.Discard, content)
		must(r.t, errors.Join(err, content.Close()))
	}
	return nil
}

// referrers uses the referrers API, or else the fallback tag.
func (r repository) referrers(subject digest.Digest) []digest.Digest {
	index, err := remote.Referrers(r.name.Digest(subject.String()), r.options...)
	must(r.t, err)
	return digestsIn(r.t, index)
}
