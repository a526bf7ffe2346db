//go:build e2e

package docker

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"pier/test/kit/wait"
)

const sitePassword = "correct horse battery"

// installations returns a function for each way of installing Pier, which sets a site up from the project's own files.
func installations() map[string]func(*site) {
	return map[string]func(*site){
		"plain binary":         installBinary,
		"image":                func(s *site) { s.add("node", "/data", "pier") },
		"Dockerfile":           func(s *site) { installImageOf(s, "deploy/Dockerfile") },
		"Dockerfile.local":     func(s *site) { installImageOf(s, "deploy/Dockerfile.local") },
		"released image":       func(s *site) { installImageOf(s, "cmd/release/image.go") },
		"package":              installPackage,
		"package and its init": installAndInitPackage,
		"chart":                installChart,
		"production Compose":   installProductionCompose,
	}
}

func installBinary(s *site) {
	s.isUnreachable = true
	s.add("node", "/home", "--workdir", "/home", "-e", "HOME=/home", s.blank, "/pier", "serve")
}

// installImageOf runs the binary with the variables that a file gives to the image.
func installImageOf(s *site, file string) {
	var args []string
	for _, variable := range regexp.MustCompile(`\bPIER_\w+=[^\s"]+`).FindAllString(s.source(file), -1) {
		args = append(args, "-e", variable)
	}

	s.add("node", "/data", append(args, s.blank, "/pier", "serve")...)
}

// installPackage runs the command of the systemd unit with the package's configuration file.
func installPackage(s *site) {
	s.isUnreachable = true
	s.pierFlags = []string{"--data-dir", "/var/lib/pier"}

	command := regexp.MustCompile(`(?m)^ExecStart=\S+ (.*)`).FindStringSubmatch(s.source("deploy/systemd/pier.service"))
	args := []string{"-v", s.write("etc/pier.yaml", s.source("deploy/pier.yaml")) + ":/etc/pier", s.blank, "/pier"}
	s.add("node", "/var/lib/pier", append(args, strings.Fields(command[1])...)...)
}

func installAndInitPackage(s *site) {
	installPackage(s)
	s.isUnreachable = false
	s.needsInit = true
	s.scheme = "https"

	n := s.nodes[0]
	args := slices.Concat([]string{"run", "--rm"}, s.machine(n), n.args[:slices.Index(n.args, "/pier")+1])
	docker(s.t, append(args, "init", "--hostnames", "registry.lan", "--nodes", "1", "--no-start")...)
}

// installChart runs the pods of deploy/kubernetes.yaml, which the chart's tests keep equal to the rendered chart.
func installChart(s *site) {
	type container struct {
		Image string
		Args  []string
		Env   []struct{ Name, Value string }
	}

	var settings string
	var pod container
	for decoder := yaml.NewDecoder(strings.NewReader(s.source("deploy/kubernetes.yaml"))); ; {
		var object struct {
			Kind string
			Data map[string]string
			Spec struct {
				Template struct {
					Spec struct{ Containers []container }
				}
			}
		}
		if err := decoder.Decode(&object); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			s.t.Fatal(err)
		}

		switch object.Kind {
		case "ConfigMap":
			settings = object.Data["pier.yaml"]
		case "StatefulSet":
			pod = object.Spec.Template.Spec.Containers[0]
		}
	}

	s.scheme = "https"
	s.write("secret/admin-password", sitePassword)
	secrets := s.write("secret/cluster.secret", "q83vASNFZ4mrze8BI0VniavN7wEjRWeJq83vASNFZ4k=")

	for _, name := range []string{"pier-0", "pier-1", "pier-2"} {
		args := []string{
			"--network-alias", name + ".pier-nodes",
			"-v", s.write("etc/pier.yaml", settings) + ":/etc/pier:ro", "-v", secrets + ":/secret:ro",
		}
		for _, variable := range pod.Env {
			if variable.Name == "PIER_NAME" {
				variable.Value = name
			}
			args = append(args, "-e", variable.Name+"="+strings.ReplaceAll(variable.Value, "$(PIER_NAME)", name))
		}

		s.add(name, "/data", slices.Concat(args, []string{pod.Image}, pod.Args)...)
	}
}

// installProductionCompose runs the nodes without the proxy, so that the test reaches their own ports.
func installProductionCompose(s *site) {
	services := composeServices(s.t, "docker-compose.yml", "deploy/compose/production.yml")

	secret := s.name + "-secret"
	docker(s.t, "volume", "create", secret)
	s.volumes = append(s.volumes, secret)

	for _, name := range nodes() {
		args := []string{"--network-alias", name, "-v", secret + ":/secret"}
		for variable, value := range services[name].Environment {
			args = append(args, "-e", variable+"="+value)
		}

		s.add(name, "/data", append(args, services[name].Image)...)
	}
}

type composeService struct {
	Image       string
	Environment map[string]string
	Ports       []any
}

// composeServices returns the services as Compose merges them from the files.
func composeServices(t *testing.T, files ...string) map[string]composeService {
	t.Helper()

	env := []string{"BACKUP_DIR=/mnt/backup/pier", "COMPOSE_FILE=" + strings.Join(files, ":")}
	out, err := try(repository(t), env, oldCompose(t), "config")
	if err != nil {
		t.Fatal(err)
	}

	var project struct{ Services map[string]composeService }
	if err := yaml.Unmarshal([]byte(out), &project); err != nil || len(project.Services) == 0 {
		t.Fatalf("Compose printed %q, which can't be read (%v), want the services", out, err)
	}
	return project.Services
}

// blankImage returns an image with the files of Pier's image but none of its settings. It stands for a machine.
func blankImage(t *testing.T) string {
	name := prefix() + "-blank-" + randomName(t)
	docker(t, "create", "--name", name, "pier")
	defer docker(t, "rm", "-v", name)

	if _, err := try("", nil, "sh", "-ec", "docker export "+name+" | docker import - "+name); err != nil {
		t.Fatal(err)
	}
	return trackImage(t, name).name
}

// site is one installation of Pier, on a Docker network of its own.
type site struct {
	t *testing.T
	// name is the name of the network, and the prefix of the containers and volumes.
	name    string
	dir     string
	blank   string // see blankImage
	nodes   []siteNode
	volumes []string

	scheme    string
	pierFlags []string // tell a pier command in a container where its node is
	// isUnreachable is true if the nodes accept no connections from other machines.
	isUnreachable bool
	// needsInit is true if a node without data refuses to start.
	needsInit bool
}

type siteNode struct {
	name, address string
	dataDir       string
	args          []string // the last arguments of `docker run`
}

func newSite(t *testing.T, blank string) *site {
	s := &site{t: t, name: prefix() + "-closed-" + randomName(t), dir: t.TempDir(), blank: blank, scheme: "http"}

	docker(t, "network", "create", "--subnet", "10.214.0.0/24", s.name)
	t.Cleanup(func() {
		for _, n := range s.nodes {
			if t.Failed() {
				t.Logf("the log of %s:\n%s", n.name, s.log(n))
			}
			_, _ = try("", nil, "docker", "rm", "-fv", s.container(n)) // The container may never have started.
		}

		_, _ = try("", nil, "docker", append([]string{"volume", "rm", "-f"}, s.volumes...)...)
		docker(t, "network", "rm", s.name)
	})

	return s
}

// add declares a node, which keeps its data in a volume at dataDir.
func (s *site) add(name, dataDir string, args ...string) {
	n := siteNode{name: name, address: fmt.Sprint("10.214.0.", 10+len(s.nodes)), dataDir: dataDir, args: args}
	s.nodes = append(s.nodes, n)
	s.volumes = append(s.volumes, s.container(n))
}

func (s *site) container(n siteNode) string { return s.name + "-" + n.name }

// machine returns the flags that give a container the node's name, address and disk.
func (s *site) machine(n siteNode) []string {
	return []string{"--hostname", n.name, "--network", s.name, "--ip", n.address, "-v", s.container(n) + ":" + n.dataDir}
}

// source returns the text of one of the project's files.
func (s *site) source(path string) string {
	text, err := os.ReadFile(filepath.Join(repository(s.t), path))
	if err != nil {
		s.t.Fatal(err)
	}
	return string(text)
}

// write creates a file that Pier's image can read, and returns its directory.
func (s *site) write(path, text string) string {
	path = filepath.Join(s.dir, path)

	err := errors.Join(
		os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o640), os.Chown(path, 0, 65532))
	if err != nil {
		s.t.Fatal(err)
	}
	return filepath.Dir(path)
}

func (s *site) log(n siteNode) string {
	out, _ := try("", nil, "sh", "-c", "docker logs --tail 20 "+s.container(n)+" 2>&1")
	return out
}

// pier runs a pier command on a node's machine.
func (s *site) pier(n siteNode, input, command string) (string, error) {
	const script = `input=$1; shift; echo "$input" | docker exec -i "$@"`
	args := slices.Concat([]string{"-c", script, "sh", input, s.container(n), "/pier"}, strings.Fields(command))
	return try("", nil, "sh", append(args, s.pierFlags...)...)
}

// start starts the nodes, and waits until they accept pushes, or have refused to start as expected.
func (s *site) start() {
	for _, n := range s.nodes {
		docker(s.t, slices.Concat([]string{"run", "-d", "--name", s.container(n)}, s.machine(n), n.args)...)
	}

	for _, n := range s.nodes {
		wait.Until(s.t, healthLimit, n.name+" has started", func() error {
			if s.needsInit && s.isUnreachable {
				return s.checkRefusedStart(n)
			}

			_, err := s.pier(n, "", "health --push")
			return err
		})
	}
}

func (s *site) checkRefusedStart(n siteNode) error {
	state := docker(s.t, "inspect", "--format", "{{.State.Status}}", s.container(n))
	if log := s.log(n); state != "exited" || !strings.Contains(log, "pier init") {
		return fmt.Errorf("the container is %s, and has logged: %s", state, log)
	}
	return nil
}

// addUser adds a user, and waits until all nodes know of it.
func (s *site) addUser() {
	if _, err := s.pier(s.nodes[0], sitePassword, "user add root --password-stdin"); err != nil {
		s.t.Fatal(err)
	}

	for _, n := range s.nodes {
		if _, err := s.pier(n, "", "user show root"); err != nil {
			s.t.Fatal(err)
		}
	}
}

// loseData removes the nodes' containers and their data, and leaves their settings and secrets.
func (s *site) loseData() {
	for _, n := range s.nodes {
		docker(s.t, "rm", "-f", s.container(n))
		docker(s.t, "volume", "rm", s.container(n))
	}

	s.isUnreachable = s.isUnreachable || s.needsInit
}
