//go:build e2e

package clients

import (
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"pier/test/kit/wait"
)

// Clients pull images from a distribution registry, which stands in for Docker Hub, through three nodes with HTTPS and
// access control. They use the configuration from `pier setup`. No name outside the test's network resolves, so a
// client that bypasses the mirror fails.
func TestPullThroughCacheServesRealClients(t *testing.T) {
	if !inLAN(t) {
		return
	}
	t.Setenv("HOME", t.TempDir())
	t.Setenv("PIER_MIRROR_LISTEN", "0.0.0.0:5001")
	t.Setenv("PIER_METRICS_PUBLIC", "true")
	startNodes(t)
	hub := startHub(t)
	must(t)(attempt(home("node1"), nil, rootPassword+"\n", "pier", "user", "add", "root", "--password-stdin"))
	must(t)(runOn("node1", "pier", "access", "grant", "anonymous", "pull", "docker.io/**"))
	t.Log(must(t)(runOn("node1", "pier", "upstream", "add", "docker.io",
		"--url", "http://"+hubAddress, "--timeout", "30s")))
	setUpClient(t)
	t.Run("each form of a name", func(t *testing.T) { pullByEachName(t, hub) })
	t.Run("nine pulls at once", func(t *testing.T) { pullAtOnce(t, hub) })
	t.Run("a moved tag under a rate limit", func(t *testing.T) { pullUnderRateLimit(t, hub) })
	t.Run("the fetching node dies", func(t *testing.T) { killFetcher(t, hub) })
}

// setUpClient runs `pier setup`, and starts containerd and three Docker engines. It takes several engines because each
// downloads a layer only once for concurrent pulls. Docker and Podman get Docker Hub credentials that aren't valid at
// Pier.
func setUpClient(t *testing.T) {
	must := must(t)
	print := regexp.MustCompile(`"fingerprint": "(\w+)"`).
		FindStringSubmatch(must(runOn("node1", "pier", "cluster", "ca", "-o", "json")))
	printed := must(attempt("/", nil, "", "pier", slices.Concat([]string{"setup"}, names(),
		[]string{"--mirror", "docker.io", "--mirror-port", "5001", "--fingerprint", print[1]})...))
	t.Log(printed)

	writeFile(t, "/etc/docker/daemon.json", "{"+regexp.MustCompile(`"registry-mirrors": .*`).FindString(printed)+"}")
	writeFile(t, filepath.Join(os.Getenv("HOME"), ".docker/config.json"), fmt.Sprintf(
		`{"auths": {"https://index.docker.io/v1/": {"auth": %q}}}`, base64.StdEncoding.EncodeToString([]byte(hubLogin))))

	background(t, "/", "containerd", "containerd")
	for _, m := range machines() {
		background(t, "/", "dockerd", "dockerd", "--bridge=none", "--iptables=false", "--ip6tables=false",
			"--storage-driver=vfs", "--containerd=/run/containerd/containerd.sock", "--host=unix:///run/"+m+".sock",
			"--data-root=/var/lib/docker/"+m, "--exec-root=/run/docker-"+m, "--pidfile=/run/docker-"+m+".pid")
		wait.Until(t, time.Minute, "the Docker engine answers", func() error {
			_, err := attempt("/", nil, "", "docker", "--host=unix:///run/"+m+".sock", "info")
			return err
		})
	}
}

const hubLogin = "hub-user:dckr_pat_secret"

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func pullers() []string { return []string{"docker", "ctr", "podman"} }

// pullWith pulls an image with a client program, which verifies all digests. Each program has three separate local
// image stores, and store selects one of them by the name of a machine.
func pullWith(program, store, image string, flags ...string) error {
	args := map[string][]string{
		"docker": {"--host=unix:///run/" + store + ".sock", "pull"},
		"ctr":    {"--namespace", store, "images", "pull", "--snapshotter=native", "--hosts-dir=/etc/containerd/certs.d"},
		"podman": {
			"--root=/var/lib/containers/" + store, "--runroot=/run/podman-" + store, "--storage-driver=vfs", "pull",
		},
	}[program]
	_, err := attempt("/", nil, "", program, slices.Concat(args, flags, []string{image})...)
	return err
}

func pullByEachName(t *testing.T, hub *hub) {
	// This mirror URL has a path, to imitate the requests of Docker 24.0.8 and later.
	withPath := t.TempDir()
	writeFile(t, filepath.Join(withPath, "docker.io/hosts.toml"), fmt.Sprintf("[host.%q]\nca = %q\n",
		"https://"+names()[0]+"/docker.io", "/etc/pier/certs.d/"+names()[0]+"/ca.crt"))

	for i, form := range []struct {
		program, prefix string
		flags           []string
	}{
		// Docker uses the port of --mirror-listen.
		{"docker", "", nil},
		{"docker", names()[0] + "/docker.io/library/", nil},
		{"docker", names()[1] + "/docker.io/", nil},
		// containerd names the upstream in the ns query parameter.
		{"ctr", "docker.io/library/", nil},
		{"ctr", "docker.io/library/", []string{"--user", hubLogin}},
		{"ctr", "docker.io/library/", []string{"--user", hubLogin, "--hosts-dir", withPath}},
		{"ctr", names()[1] + "/docker.io/library/", nil},
		// Podman adds a prefix from registries.conf.
		{"podman", "docker.io/library/", nil},
		{"podman", names()[2] + "/docker.io/library/", nil},
	} {
		image := hub.push(t, fmt.Sprint("form", i), 100<<10)
		if err := pullWith(form.program, "node1", form.prefix+image.name, form.flags...); err != nil {
			t.Errorf("the pull through the mirror failed: %v", err)
		}
		hub.wantOneDownload(t, image)
	}
}

// startPulls starts a pull with each client program through each of the given machines. It returns when all pulls are
// waiting for the image's throttled layer. Each machine must already be serving that layer to one reader.
func startPulls(t *testing.T, image hubImage, through []string) *errgroup.Group {
	var pulls errgroup.Group
	for _, m := range through {
		for _, program := range pullers() {
			pulls.Go(func() error { return pullWith(program, m, addressOf(m)+"/docker.io/library/"+image.name) })
		}
	}

	for _, m := range through {
		wait.Until(t, time.Minute, m+" sends the layer to all clients", func() error {
			metrics, err := io.ReadAll(getFrom(t, m, "/metrics"))
			used := regexp.MustCompile(`pier_limit_used{pool="transfers"} (\d+)`).FindSubmatch(metrics)
			if err != nil || used == nil {
				return fmt.Errorf("/metrics lacks the number of transfers: %w", err)
			}

			if n, _ := strconv.Atoi(string(used[1])); n < 1+len(pullers()) {
				return fmt.Errorf("the node has %d transfers, want at least %d", n, 1+len(pullers()))
			}
			return nil
		})
	}

	return &pulls
}

func addressOf(machine string) string { return names()[slices.Index(machines(), machine)] }

func getFrom(t *testing.T, machine, path string) io.Reader {
	t.Helper()
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	resp, err := (&http.Client{Transport: transport, Timeout: time.Minute}).Get("https://" + addressOf(machine) + path)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("GET %s from %s = %v, %v, want status 200", path, machine, resp, err)
	}
	t.Cleanup(func() { _ = resp.Body.Close() })
	return resp.Body
}

// readSlowLayer reads the beginning of an image's slow layer through a machine, and leaves the connection open.
func readSlowLayer(t *testing.T, machine string, image hubImage, n int64) {
	t.Helper()
	repo, _, _ := strings.Cut(image.name, ":")
	body := getFrom(t, machine, "/v2/docker.io/library/"+repo+"/blobs/"+image.blobs[0])
	if _, err := io.CopyN(io.Discard, body, n); err != nil {
		t.Fatal(err)
	}
}

func pullAtOnce(t *testing.T, hub *hub) {
	image := hub.push(t, "nine", 16<<20)
	release := hub.throttleLayer(image, image.size/20)
	defer release()
	for _, m := range machines() {
		readSlowLayer(t, m, image, 1)
	}
	if sent := hub.traffic(image.blobs[0]).bytes; sent >= image.size/10 {
		t.Errorf("clients got their first byte after the upstream had sent %d of %d bytes, want less than a tenth",
			sent, image.size)
	}
	pulls := startPulls(t, image, machines())
	release()
	if err := pulls.Wait(); err != nil {
		t.Errorf("one of the concurrent pulls failed: %v", err)
	}
	hub.wantOneDownload(t, image)
}

// pullUnderRateLimit checks that pulls succeed when a cached tag has moved at an upstream that refuses GET requests for
// manifests. Each client goes first for one image, because Docker and containerd begin with HEAD, and Podman with GET.
func pullUnderRateLimit(t *testing.T, hub *hub) {
	defer hub.limited.Store(false)

	for i, first := range pullers() {
		// Lift the upstream's rate limit. Changing a setting then ends the nodes' backoff from the previous iteration.
		hub.limited.Store(false)
		must(t)(runOn("node1", "pier", "upstream", "set", "docker.io", "--fresh", fmt.Sprint(i+1, "ms")))

		name := "docker.io/library/" + hub.push(t, "limited-"+first, 10<<10).name
		if err := pullWith(first, "node1", name); err != nil {
			t.Fatal(err)
		}

		hub.push(t, "limited-"+first, 10<<10)
		hub.limited.Store(true)

		// Pull into the client's other two local image stores, which don't have the image yet.
		if err := pullWith(first, "node2", name); err != nil {
			t.Errorf("the pull by the upstream's name failed under the rate limit: %v", err)
		}
		if err := pullWith(first, "node3", addressOf("node3")+"/"+name); err != nil {
			t.Errorf("the pull by the node's name failed under the rate limit: %v", err)
		}
		if hub.refusals.Swap(0) == 0 {
			t.Errorf("the rate-limited upstream refused no request during the pulls with %s, want at least one refusal", first)
		}
	}

	must(t)(runOn("node1", "pier", "upstream", "set", "docker.io", "--fresh", "1m"))
}

// killFetcher kills the node that is downloading a layer from the upstream. Another node must resume the download.
func killFetcher(t *testing.T, hub *hub) {
	image := hub.push(t, "killed", 16<<20)
	release := hub.throttleLayer(image, image.size/2)
	defer release()
	for _, m := range machines() {
		readSlowLayer(t, m, image, image.size*2/5)
	}
	fetcher := hub.traffic(image.blobs[0]).machines[0]
	others := slices.DeleteFunc(machines(), func(m string) bool { return m == fetcher })
	pulls := startPulls(t, image, others)
	must(t)(attempt("/", nil, "", "sh", "-c", "kill -KILL $(ip netns pids "+fetcher+")"))
	wait.Until(t, time.Minute, "another node resumes the download", func() error {
		if got := hub.traffic(image.blobs[0]); len(got.machines) < 2 {
			return fmt.Errorf("the upstream's traffic for the layer = %+v, want a second download", got)
		}
		return nil
	})
	release()
	if err := pulls.Wait(); err != nil {
		t.Errorf("a pull failed after the fetching node was killed: %v", err)
	}
	got := hub.traffic(image.blobs[0])
	t.Logf("%v downloaded %d bytes of a layer of %d", got.machines, got.bytes, image.size)
	if got.bytes >= image.size*3/2 {
		t.Error("the second node restarted the layer's download, want it to resume")
	}

	// The clients fail over to the surviving nodes, which serve the image without the upstream.
	hub.stop()
	for _, program := range pullers() {
		if err := pullWith(program, fetcher, "docker.io/library/"+image.name); err != nil {
			t.Errorf("a pull failed with one node and the upstream down: %v", err)
		}
	}
	t.Log(must(t)(runOn(others[0], "pier", "upstream", "ls")))
}
