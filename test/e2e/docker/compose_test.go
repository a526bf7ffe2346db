//go:build e2e

package docker

import (
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/test/kit/proxy"
	"pier/test/kit/wait"
)

const healthLimit = 90 * time.Second

// deployment is a Compose project of docker-compose.yml, in a copy of this repository.
type deployment struct {
	program []string
	env     []string
	dir     string
}

// nodes returns the services of docker-compose.yml.
func nodes() []string { return []string{"node1", "node2", "node3"} }

// ports returns the addresses that the services publish.
func ports() []string { return []string{"127.0.0.1:5001", "127.0.0.1:5002", "127.0.0.1:5003"} }

// cleanTree copies the tracked files to a new directory, like a fresh clone but with uncommitted changes.
func cleanTree(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	script := `cd "$1" && git ls-files -z | tar -c --null -T - | tar -C "$2" -x`
	if _, err := try("", nil, "sh", "-ec", script, "sh", repository(t), dir); err != nil {
		t.Fatal(err)
	}
	return dir
}

func (d deployment) compose(t *testing.T, args ...string) string {
	t.Helper()
	out, err := try(d.dir, d.env, d.program[0], append(d.program[1:], args...)...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func (d deployment) container(t *testing.T, node string) string {
	t.Helper()
	id := d.compose(t, "ps", "-q", node)
	if id == "" {
		t.Fatalf("Compose lists no container for the service %s, want one", node)
	}
	return id
}

// waitHealthy is like waitAllNodes, but first waits for Docker's health checks, which run every five seconds.
func (d deployment) waitHealthy(t *testing.T) {
	t.Helper()
	for _, node := range nodes() {
		id := d.container(t, node)
		wait.Until(t, healthLimit, node+" healthy", func() error { return healthy(id) })
	}
	d.waitAllNodes(t)
}

// waitAllNodes waits until every node accepts pushes and sees three live nodes.
func (d deployment) waitAllNodes(t *testing.T) {
	t.Helper()
	for _, node := range nodes() {
		id := d.container(t, node)
		wait.Until(t, healthLimit, node+" ready", func() error {
			_, err := try(d.dir, nil, "docker", "exec", id, "pier", "health", "--push")
			return err
		})
	}
	for _, node := range nodes() {
		wait.Until(t, 30*time.Second, "three nodes in "+node+"'s cluster status", func() error {
			s, err := d.status(t, node)
			if err != nil {
				return err
			}
			return s.check()
		})
	}
}

// status is what pier cluster status -o json prints.
type status struct {
	Leader          string
	Quorum, Healthy bool
	Nodes           []struct{ ID, Name, State, Role string }
}

// check returns an error unless the status shows three healthy nodes.
func (s status) check() error {
	names, leads := []string{}, 0
	for _, n := range s.Nodes {
		names = append(names, n.Name)
		if n.State != "alive" {
			return fmt.Errorf("the state of %s is %s, want alive", n.Name, n.State)
		}
		if n.Role == "leader" && n.ID == s.Leader {
			leads++
		}
	}
	slices.Sort(names)
	if !s.Quorum || !s.Healthy || leads != 1 || !slices.Equal(names, nodes()) {
		return fmt.Errorf("status = %+v, want three healthy nodes with one leader", s)
	}
	return nil
}

// status runs pier cluster status in a node's container. It returns an error if the cluster isn't healthy.
func (d deployment) status(t *testing.T, node string) (status, error) {
	t.Helper()
	var s status
	out, err := try(d.dir, nil, "docker", "exec", d.container(t, node), "pier", "cluster", "status", "-o", "json")
	if err != nil {
		return s, err
	}
	if err := json.Unmarshal([]byte(out), &s); err != nil {
		return s, fmt.Errorf("parse the cluster status: %w in %q", err, out)
	}
	return s, nil
}

// leader returns the index of the leader.
func (d deployment) leader(t *testing.T) int {
	t.Helper()
	s, err := d.status(t, "node1")
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range s.Nodes {
		if n.ID == s.Leader {
			return slices.Index(nodes(), n.Name)
		}
	}
	t.Fatalf("cluster status = %+v, want a leader", s)
	return -1
}

// pluginConfig returns the directory of a Docker client configuration with Compose v5 as a plugin.
func pluginConfig(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "cli-plugins"), 0o755); err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(repository(t), ".build", "bin", "compose-v5")
	if _, err := os.Stat(program); err != nil {
		t.Fatalf("run `make clients` first: %v", err)
	}
	if err := os.Symlink(program, filepath.Join(dir, "cli-plugins", "docker-compose")); err != nil {
		t.Fatal(err)
	}
	return dir
}

// oldCompose returns the path of Compose v1, which is a separate program.
func oldCompose(t *testing.T) string {
	t.Helper()
	program, err := exec.LookPath("docker-compose")
	if err != nil {
		t.Fatal(err)
	}
	out, err := try("", nil, program, "version", "--short")
	if err != nil || !strings.HasPrefix(out, "1.") {
		t.Fatalf("%s is version %q (%v), want 1.x", program, out, err)
	}
	return program
}

func TestComposeClusterSurvivesFailures(t *testing.T) {
	cleanUpBuildStages(t)
	dir := cleanTree(t)
	built := buildAhead(t, dir)

	for _, c := range []struct {
		name     string
		program  func(*testing.T) ([]string, []string)
		scenario func(*testing.T, deployment)
	}{
		{"v5", func(t *testing.T) ([]string, []string) {
			return []string{"docker", "compose"}, []string{"DOCKER_CONFIG=" + pluginConfig(t)}
		}, fullScenario},
		{"v1", func(t *testing.T) ([]string, []string) { return []string{oldCompose(t)}, nil }, shortScenario},
	} {
		t.Run(c.name, func(t *testing.T) {
			program, env := c.program(t)
			d := deployment{program: program, dir: dir, env: append(env, "COMPOSE_PROJECT_NAME="+prefix()+c.name)}
			t.Cleanup(func() {
				if t.Failed() {
					logs, err := try(d.dir, d.env, program[0], append(program[1:], "logs", "--no-color", "--tail=60")...)
					t.Logf("logs (%v):\n%s", err, logs)
				}
				d.compose(t, "down", "--volumes", "--timeout", "20")
			})

			c.scenario(t, d)
			if !t.Failed() {
				<-built
				t.Run("the image is absent", func(t *testing.T) { checkComposeBuilds(t, d) })
			}
		})
	}
}

// buildAhead builds the Docker image in the background, and returns a channel that is closed when the build ends.
// Docker caches the build stages, so Compose's later builds take seconds instead of minutes. The Makefile has already
// built the slow first stage.
func buildAhead(t *testing.T, dir string) <-chan struct{} {
	name, done := prefix()+"-ahead:"+randomName(t), make(chan struct{})
	go func() {
		defer close(done)
		if _, err := try(dir, nil, "docker", "build", "-q", "-t", name, "-f", "deploy/Dockerfile", "."); err != nil {
			t.Error(err)
		}
	}()
	t.Cleanup(func() {
		<-done
		docker(t, "rmi", "-f", name)
	})
	return done
}

// checkComposeBuilds checks that Compose builds the image if it is missing. Then it removes the deployment and the
// image.
func checkComposeBuilds(t *testing.T, d deployment) {
	d.compose(t, "down", "--volumes", "--timeout", "20")
	kept := renameImage(t)
	t.Cleanup(func() {
		d.compose(t, "down", "--volumes", "--timeout", "20")
		_, _ = try("", nil, "docker", "rmi", "-f", "pier") // fails if there was no build
		docker(t, "tag", kept, "pier")
	})
	d.compose(t, "up", "-d")
	d.waitHealthy(t)
	built := docker(t, "inspect", "--format", "{{.Id}}", "pier")
	if old := docker(t, "inspect", "--format", "{{.Id}}", kept); built == old {
		t.Errorf("the image is still %s, want Compose to have built a new one", old)
	}
	for _, node := range nodes() {
		d.wantHardened(t, node, built)
	}
}

// renameImage renames the image pier, and returns its new name.
func renameImage(t *testing.T) string {
	t.Helper()
	kept := prefix() + "-kept:" + randomName(t)
	docker(t, "tag", "pier", kept)
	t.Cleanup(func() { docker(t, "rmi", kept) })
	docker(t, "rmi", "pier")
	return kept
}

// cleanUpBuildStages removes the unnamed images of build stages when the test ends.
func cleanUpBuildStages(t *testing.T) {
	dangling := func() []string {
		return strings.Fields(docker(t, "images", "-q", "--no-trunc", "--filter", "dangling=true"))
	}
	before := dangling()
	t.Cleanup(func() {
		for _, id := range dangling() {
			if !slices.Contains(before, id) {
				docker(t, "rmi", "-f", id)
			}
		}
	})
}

// wantHardened checks a container's settings, and the user that its process runs as.
func (d deployment) wantHardened(t *testing.T, node, image string) {
	t.Helper()
	id := d.container(t, node)
	got := docker(t, "inspect",
		"--format", "{{.Image}} {{.HostConfig.ReadonlyRootfs}} {{.Config.User}} {{.Config.Healthcheck.Test}}", id)
	if want := image + " true 65532:65532 [CMD /pier health]"; got != want {
		t.Errorf("image, read-only flag, user and health check of %s = %q, want %q", node, got, want)
	}
	status, err := os.ReadFile(filepath.Join("/proc", docker(t, "inspect", "--format", "{{.State.Pid}}", id), "status"))
	if err != nil || !strings.Contains(string(status), "\nUid:\t65532\t65532\t65532\t65532\n") {
		t.Errorf("the process of %s doesn't run as user 65532 (error: %v):\n%s", node, err, status)
	}
}

// part is one step of a test scenario. It leaves the deployment in the state that the next step expects.
type part struct {
	name string
	run  func(*testing.T)
}

func runParts(t *testing.T, parts ...part) {
	for _, p := range parts {
		if !t.Run(p.name, p.run) {
			return
		}
	}
}

// shortScenario runs only the parts whose outcome depends on the version of Compose.
func shortScenario(t *testing.T, d deployment) {
	runParts(t, d.startPart(), d.pushAndPullPart(newLayeredImage(t, 10, 300<<10)))
}

func fullScenario(t *testing.T, d deployment) {
	small, large := newLayeredImage(t, 10, 300<<10), newLayeredImage(t, 1, 40<<20)
	runParts(t,
		d.startPart(), d.pushAndPullPart(large), d.pushAndPullPart(small),
		part{"every request to a random node", func(t *testing.T) {
			throughProxy(t, newLayeredImage(t, 10, 300<<10), newDebianImage(t))
		}},
		part{"the node that took the push dies at once", func(t *testing.T) {
			d.dieAfterPush(t, newLayeredImage(t, 10, 300<<10))
			d.dieAfterPush(t, newLayeredImage(t, 1, 40<<20))
		}},
		part{"the leader crashes and pushes follow", func(t *testing.T) {
			leader := d.leader(t)
			crash(t, d.container(t, nodes()[leader]))

			a, b := (leader+1)%3, (leader+2)%3
			first, next := newLayeredImage(t, 10, 300<<10), newLayeredImage(t, 10, 300<<10)
			first.push(t, ports()[a], repo("crashed:1"))
			next.push(t, ports()[b], repo("crashed:2"))

			d.waitAllNodes(t)
			first.removeFromDocker(t)
			next.removeFromDocker(t)
			first.pull(t, ports()[leader], repo("crashed:1"))
			next.pull(t, ports()[leader], repo("crashed:2"))
		}},
		part{"a container is killed and a push follows", func(t *testing.T) {
			killed := d.container(t, "node2")
			docker(t, "kill", killed)

			i := newLayeredImage(t, 10, 300<<10)
			i.push(t, ports()[2], repo("killed:1"))

			d.compose(t, "start", "node2")
			d.waitAllNodes(t)
			i.removeFromDocker(t)
			i.pull(t, ports()[1], repo("killed:1"))
		}},
		part{"the secret that they share is replaced", func(t *testing.T) {
			out := docker(t, "exec", d.container(t, "node2"), "pier", "cluster", "secret", "rotate")
			if !strings.Contains(out, "every node uses the new secret") {
				t.Errorf("pier cluster secret rotate printed %q, want it to say that every node uses the new secret", out)
			}
			d.waitHealthy(t)
		}},
		d.restartPart(small),
	)
}

func (d deployment) startPart() part {
	return part{"the nodes start from last to first, with the image there", d.startBackwards}
}

func (d deployment) pushAndPullPart(i image) part {
	return part{"push to one, pull from the others", func(t *testing.T) {
		i.push(t, ports()[0], repo("kept:1"))
		i.removeFromDocker(t)
		i.pull(t, ports()[1], repo("kept:1"))
		i.pull(t, ports()[2], repo("kept:1"))
	}}
}

// restartPart restarts all nodes in two ways, and checks that they still serve the image that was pushed as kept:1.
func (d deployment) restartPart(kept image) part {
	return part{"restart of all, and down and up with other addresses", func(t *testing.T) {
		for _, restart := range []func(){
			func() { d.compose(t, "restart", "--timeout", "20"); d.waitAllNodes(t) },
			func() { d.changeAddresses(t) },
		} {
			restart()
			for _, p := range ports() {
				kept.pull(t, p, repo("kept:1"))
			}
		}
		i := newLayeredImage(t, 10, 300<<10)
		i.push(t, ports()[1], repo("moved:1"))
		i.removeFromDocker(t)
		i.pull(t, ports()[2], repo("moved:1"))
	}}
}

// repo prepends the tests' name prefix to an image reference. By that prefix, .ci/run finds the images that an
// interrupted test has left in Docker.
func repo(ref string) string { return prefix() + "/" + ref }

// startBackwards starts the nodes from last to first, and ignores Compose's dependencies between them.
func (d deployment) startBackwards(t *testing.T) {
	image := docker(t, "inspect", "--format", "{{.Id}}", "pier")
	for _, node := range []string{"node3", "node2"} {
		d.compose(t, "up", "-d", "--no-deps", node)
		if _, err := try("", nil, "docker", "exec", d.container(t, node), "pier", "cluster", "status"); err == nil {
			t.Errorf("pier cluster status on %s succeeded although the first node hasn't started, want an error", node)
		}
	}
	d.compose(t, "up", "-d")
	d.waitHealthy(t)
	for _, node := range nodes() {
		d.wantHardened(t, node, image)
	}
	if now := docker(t, "inspect", "--format", "{{.Id}}", "pier"); now != image {
		t.Errorf("Compose built the image %s, want it to use the existing image %s", now, image)
	}
}

// dieAfterPush kills a node right after it has accepted a push. The other nodes must serve the image while it is down.
func (d deployment) dieAfterPush(t *testing.T, i image) {
	id := d.container(t, "node1")
	docker(t, "update", "--restart=no", id)
	pid := processOf(t, id)
	i.push(t, ports()[0], repo("orphan:1"), func() { kill(t, pid) })
	i.removeFromDocker(t)
	i.pull(t, ports()[1], repo("orphan:1"))
	i.pull(t, ports()[2], repo("orphan:1"))
	docker(t, "update", "--restart=unless-stopped", id)
	d.compose(t, "start", "node1")
	d.waitAllNodes(t)
	i.pull(t, ports()[0], repo("orphan:1"))
}

// changeAddresses removes everything except the volumes, and starts the nodes again with other addresses.
func (d deployment) changeAddresses(t *testing.T) {
	before := d.addresses(t)
	d.compose(t, "down", "--timeout", "20")
	// Create a network that occupies the nodes' former subnet, so that the nodes get different IP addresses.
	docker(t, "network", "create", prefix()+"-taken")
	t.Cleanup(func() { docker(t, "network", "rm", prefix()+"-taken") })
	d.compose(t, "up", "-d")
	d.waitHealthy(t)
	for i, address := range d.addresses(t) {
		if slices.Contains(before, address) {
			t.Errorf("the recreated container of %s has one of the old IP addresses %v, want a new one", nodes()[i], before)
		}
	}
}

func (d deployment) addresses(t *testing.T) []string {
	t.Helper()
	var all []string
	for _, node := range nodes() {
		all = append(all,
			docker(t, "inspect", "--format", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", d.container(t, node)))
	}
	return all
}

// throughProxy pushes and pulls images through a proxy that sends each request to a random node.
func throughProxy(t *testing.T, all ...image) {
	var urls []string
	for _, p := range ports() {
		urls = append(urls, "http://"+p)
	}

	p, err := proxy.New(proxy.Config{Backends: urls})
	if err != nil {
		t.Fatal(err)
	}

	srv := httptest.NewServer(p)
	defer srv.Close()
	registry := strings.TrimPrefix(srv.URL, "http://")

	for _, i := range all {
		i.push(t, registry, repo("random:1"))
		i.removeFromDocker(t)
		i.pull(t, registry, repo("random:1"))
	}

	if s := p.Stats(); s.Backend[0] == 0 || s.Backend[1] == 0 || s.Backend[2] == 0 || s.Failed > 0 || s.Retries > 0 {
		t.Errorf("proxy statistics = %+v, want requests to all three nodes, without failures or retries", s)
	}
}
