//go:build e2e

package clients

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/test/kit/wait"
)

// client is a program that can push and pull. Its methods take a node's address, and return the program's output.
type client interface {
	// login may save the password without checking it. Then the next push fails if the password is wrong.
	login(node, user, password string) (string, error)
	logout(node string) error
	push(node, repo string) (string, error)
	// pull pulls the content that push has uploaded, and checks that it is unchanged.
	pull(node, repo string) (string, error)
}

// all returns the constructor of each client program, by name.
func all() map[string]func(*testing.T, kit) client {
	return map[string]func(*testing.T, kit) client{
		"docker": newDocker, "podman": newPodman, "skopeo": newSkopeo, "ctr": newCtr,
		"crane": newCrane, "oras": newOras, "regctl": newRegctl, "helm": newHelm,
		"buildkit": newBuildKit, "containerd2": newContainerd2,
	}
}

func passwordOf(name string) string { return name + " pass:word" }

// programs checks the permissions of each client program, which logs in as a separate user of the group dev.
func programs(t *testing.T) {
	must := must(t)
	must(runOn("node1", "pier", "access", "grant", "group:dev", "push", "team/**"))
	for name, c := range all() {
		password := passwordOf(name)
		must(attempt(home("node2"), nil, password+"\n", "ip", "netns", "exec", "node2", "pier", "user", "add", name,
			"--group", "dev", "--password-stdin"))
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			checkPermissions(t, name, password, c(t, newKit(t)))
		})
	}
}

// checkPermissions checks that a client can do what its user may do, and nothing else.
func checkPermissions(t *testing.T, name, password string, c client) {
	must := func(out string, err error) string {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return lastLine(out)
	}
	refused := func(what, pattern string) func(string, error) {
		return func(out string, err error) {
			t.Helper()
			if err == nil {
				t.Errorf("%s: the command succeeded and printed %q, want a refusal", what, out)
				return
			}
			wantOutput(t, out, pattern)
			t.Logf("message: %s, %s: %s", name, what, errorLines(out))
		}
	}
	node := names()
	ours, public, private := "team/"+name, "public/"+name, "private/"+name

	must(c.login(node[2], "root", rootPassword))
	must(c.push(node[2], public))
	must(c.push(node[2], private))
	if err := c.logout(node[2]); err != nil {
		t.Fatal(err)
	}

	refused("push without a login", unauthorized)(c.push(node[0], ours))
	// Spread the failed logins over the nodes, because each node counts them by IP address, which all clients share.
	wrong := node[len(name)%3]
	refused("wrong password", unauthorized)(func() (string, error) {
		if out, err := c.login(wrong, name, "wrong"); err != nil {
			return out, err
		}
		return c.push(wrong, ours)
	}())
	t.Logf("message: %s, login: %s", name, must(c.login(node[0], name, password)))
	t.Logf("message: %s, push: %s", name, must(c.push(node[0], ours)))
	refused("push without permission", denied)(c.push(node[0], private))
	must(c.login(node[1], name, password))
	t.Logf("message: %s, pull from another node: %s", name, must(c.pull(node[1], ours)))
	refused("pull without permission", denied)(c.pull(node[1], private))
	if err := errors.Join(c.logout(node[0]), c.logout(node[1])); err != nil {
		t.Fatal(err)
	}
	refused("pull without a login", unauthorized)(c.pull(node[1], ours))
	t.Logf("message: %s, pull of public/** without a login: %s", name, must(c.pull(node[1], public)))
}

// These patterns match what clients print if Pier refuses a request, which is either their own message or Pier's.
const (
	unauthorized = `(?i)unauthorized|invalid username/password|denied|insufficient_scope`
	denied       = `(?i)denied|forbidden`
)

// kit holds the test resources of one client program: a home directory, and an OCI layout with an image tagged 1.
type kit struct {
	t      *testing.T
	home   string
	env    []string
	layout string
	digest string
}

func newKit(t *testing.T) kit {
	home := t.TempDir()
	// Podman needs this file to exist.
	if err := os.WriteFile(filepath.Join(home, "auth.json"), []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	dir, digest := sampleLayout(t)
	return kit{t: t, home: home, layout: dir, digest: digest, env: []string{
		"HOME=" + home, "DOCKER_CONFIG=" + filepath.Join(home, ".docker"),
		"REGISTRY_AUTH_FILE=" + filepath.Join(home, "auth.json"), "STORAGE_DRIVER=vfs",
	}}
}

// withClusterCA returns a copy of k that also trusts the cluster's CA, for programs that use only the system's CAs.
func (k kit) withClusterCA() kit {
	k.env = append(k.env, "SSL_CERT_FILE=/etc/pier/certs.d/"+names()[0]+"/ca.crt")
	return k
}

func (k kit) run(name string, args ...string) (string, error) {
	return attempt(k.home, k.env, "", name, args...)
}

// all runs the commands in order until one fails, and returns the output of the last one that ran.
func (k kit) all(commands ...[]string) (out string, err error) {
	for _, c := range commands {
		if out, err = k.run(c[0], c[1:]...); err != nil {
			return out, err
		}
	}
	return out, nil
}

// runLogin runs a login command with the password on standard input.
func (k kit) runLogin(password, name string, args ...string) (string, error) {
	return attempt(k.home, k.env, password, name, args...)
}

// runLogout runs a logout command.
func (k kit) runLogout(name string, args ...string) error {
	_, err := k.run(name, args...)
	return err
}

// newPullDir creates an empty directory for a pulled image.
func (k kit) newPullDir() string {
	dir, err := os.MkdirTemp(k.home, "back")
	if err != nil {
		k.t.Fatal(err)
	}
	return dir
}

// verifyPulled checks an image that was pulled as an OCI layout.
func (k kit) verifyPulled(dir, out string, err error) (string, error) {
	if err == nil {
		wantLayout(k.t, dir, k.digest)
	}
	return out, err
}

// engine is Docker or Podman. Both have their own storage for images.
type engine struct {
	kit
	program, image, id string
}

func newDocker(t *testing.T, k kit) client {
	e := &engine{kit: k, program: "docker", image: dockerImage(t, "clients")}
	e.id = must(t)(k.run("docker", "inspect", "--format", "{{.Id}}", e.image))
	return e
}

func newPodman(t *testing.T, k kit) client {
	e := &engine{kit: k, program: "podman", image: "local/clients:1"}
	e.id = lastLine(must(t)(k.run("podman", "pull", "-q", "oci:"+k.layout+":1")))
	must(t)(k.run("podman", "tag", e.id, e.image))
	return e
}

func (e *engine) login(node, user, password string) (string, error) {
	return e.runLogin(password, e.program, "login", "-u", user, "--password-stdin", node)
}

func (e *engine) logout(node string) error { return e.runLogout(e.program, "logout", node) }

func (e *engine) push(node, repo string) (string, error) {
	ref := node + "/" + repo + ":1"
	return e.all([]string{e.program, "tag", e.id, ref}, []string{e.program, "push", ref})
}

func (e *engine) pull(node, repo string) (string, error) {
	ref := node + "/" + repo + ":1"
	// Remove the image with all its tags. The error for a missing image doesn't matter.
	_, _ = e.run(e.program, "image", "rm", "-f", e.id)
	out, err := e.run(e.program, "pull", ref)
	if err != nil {
		return out, err
	}
	id, err := e.run(e.program, "inspect", "--format", "{{.Id}}", ref)
	if err == nil && id != e.id {
		err = fmt.Errorf("ID of the pulled image %s = %s, want %s", ref, id, e.id)
	}
	return out, err
}

type skopeoClient struct{ kit }

func newSkopeo(_ *testing.T, k kit) client { return skopeoClient{k} }

func (s skopeoClient) login(node, user, password string) (string, error) {
	return s.runLogin(password, "skopeo", "login", "-u", user, "--password-stdin", node)
}

func (s skopeoClient) logout(node string) error { return s.runLogout("skopeo", "logout", node) }

func (s skopeoClient) push(node, repo string) (string, error) {
	return s.run("skopeo", "copy", "oci:"+s.layout+":1", "docker://"+node+"/"+repo+":1")
}

func (s skopeoClient) pull(node, repo string) (string, error) {
	back := s.newPullDir()
	out, err := s.run("skopeo", "copy", "docker://"+node+"/"+repo+":1", "oci:"+back+":1")
	return s.verifyPulled(back, out, err)
}

// ctr is containerd's client. It has no login command, so the password is passed to each command.
type ctr struct {
	kit
	program     string
	exportFlags []string
	passwords   map[string]string
}

// newCtr uses the system's containerd, which startEngines has started.
func newCtr(_ *testing.T, k kit) client {
	return &ctr{kit: k, program: "ctr", passwords: map[string]string{}}
}

// newContainerd2 starts the containerd that `make large-clients` installs.
func newContainerd2(t *testing.T, k kit) client {
	const config = `version = 3
		imports = []
		disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.nri.v1.nri", "io.containerd.grpc.v1.cri"]`

	dir := daemonDir(t)
	if err := os.WriteFile(filepath.Join(dir, "config.toml"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}

	tools := filepath.Join(repository(t), ".build", "bin", "containerd2")
	background(t, dir, "containerd 2", filepath.Join(tools, "containerd"),
		"--config", "config.toml", "--root", dir+"/root", "--state", dir+"/state", "--address", dir+"/sock")

	k.env = append(k.env, "CONTAINERD_ADDRESS="+dir+"/sock")
	c := &ctr{kit: k, program: filepath.Join(tools, "ctr"), passwords: map[string]string{}}
	// Without this flag, ctr 2.4.2 sometimes writes a truncated archive.
	c.exportFlags = []string{"--local"}

	wait.Until(t, time.Minute, "containerd 2 responds", func() error {
		_, err := c.run(c.program, "version")
		return err
	})
	return c
}

func (c *ctr) login(node, user, password string) (string, error) {
	c.passwords[node] = user + ":" + password
	return "(--user with each command)", nil
}

func (c *ctr) logout(node string) error {
	delete(c.passwords, node)
	return nil
}

func (c *ctr) images(verb, node, ref string) (string, error) {
	args := []string{"images", verb, "--hosts-dir", "/etc/containerd/certs.d"}
	if p := c.passwords[node]; p != "" {
		args = append(args, "--user", p)
	}
	out, err := c.run(c.program, append(args, ref)...)
	// Retry the command if containerd fails to read from its own content store, which version 1.6.20 does about once in a
	// hundred pushes (its issue 5734). Remove this retry when the support for Debian 12 ends.
	for range 3 {
		if err == nil || !strings.Contains(out, "rpc error: code = Internal desc = unexpected EOF") {
			break
		}
		out, err = c.run(c.program, append(args, ref)...)
	}
	return out, err
}

func (c *ctr) push(node, repo string) (string, error) {
	tar := filepath.Join(c.home, "image.tar")
	if out, err := c.all([]string{"tar", "-C", c.layout, "-cf", tar, "."},
		[]string{c.program, "images", "import", "--no-unpack", "--base-name", node + "/" + repo, tar}); err != nil {
		return out, err
	}
	return c.images("push", node, node+"/"+repo+":1")
}

func (c *ctr) pull(node, repo string) (string, error) {
	ref, tar, back := node+"/"+repo+":1", filepath.Join(c.home, "back.tar"), c.newPullDir()
	for _, other := range names() {
		// Remove the local copy of the image. Ignore the error, because the image may not exist.
		_, _ = c.run(c.program, "images", "rm", "--sync", other+"/"+repo+":1")
	}
	out, err := c.images("pull", node, ref)
	if err != nil {
		return out, err
	}
	export := slices.Concat([]string{c.program, "images", "export"}, c.exportFlags, []string{tar, ref})
	_, err = c.all(export, []string{"tar", "-C", back, "-xf", tar})
	return c.verifyPulled(back, out, err)
}

type craneClient struct{ kit }

func newCrane(_ *testing.T, k kit) client { return craneClient{k.withClusterCA()} }

func (c craneClient) login(node, user, password string) (string, error) {
	return c.runLogin(password, "crane", "auth", "login", node, "-u", user, "--password-stdin")
}

func (c craneClient) logout(node string) error { return c.runLogout("crane", "auth", "logout", node) }

func (c craneClient) push(node, repo string) (string, error) {
	return c.run("crane", "push", c.layout, node+"/"+repo+":1")
}

func (c craneClient) pull(node, repo string) (string, error) {
	back := c.newPullDir()
	out, err := c.run("crane", "pull", "--format=oci", node+"/"+repo+":1", back)
	return c.verifyPulled(back, out, err)
}

type orasClient struct{ kit }

func newOras(t *testing.T, k kit) client {
	if err := os.WriteFile(filepath.Join(k.home, "hello.txt"), []byte("hello\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	return orasClient{k.withClusterCA()}
}

func (o orasClient) login(node, user, password string) (string, error) {
	return o.runLogin(password, "oras", "login", node, "-u", user, "--password-stdin")
}

func (o orasClient) logout(node string) error { return o.runLogout("oras", "logout", node) }

func (o orasClient) push(node, repo string) (string, error) {
	return o.run("oras", "push", node+"/"+repo+":1", "hello.txt:text/plain")
}

func (o orasClient) pull(node, repo string) (string, error) {
	back := o.newPullDir()
	out, err := o.run("oras", "pull", "-o", back, node+"/"+repo+":1")
	if err == nil {
		err = compareFiles(filepath.Join(o.home, "hello.txt"), filepath.Join(back, "hello.txt"))
	}
	return out, err
}

type regctlClient struct{ kit }

func newRegctl(_ *testing.T, k kit) client { return regctlClient{k.withClusterCA()} }

func (r regctlClient) login(node, user, password string) (string, error) {
	return r.runLogin(password, "regctl", "registry", "login", node, "-u", user, "--pass-stdin")
}

func (r regctlClient) logout(node string) error {
	return r.runLogout("regctl", "registry", "logout", node)
}

func (r regctlClient) push(node, repo string) (string, error) {
	return r.run("regctl", "image", "copy", "ocidir://"+r.layout+":1", node+"/"+repo+":1")
}

func (r regctlClient) pull(node, repo string) (string, error) {
	back := r.newPullDir()
	out, err := r.run("regctl", "image", "copy", node+"/"+repo+":1", "ocidir://"+back+":1")
	return r.verifyPulled(back, out, err)
}

type helmClient struct {
	kit
	chart string
}

func newHelm(t *testing.T, k kit) client {
	h := helmClient{kit: k.withClusterCA(), chart: filepath.Join(k.home, "helm-0.1.0.tgz")}
	must(t)(h.all([]string{"helm", "create", "helm"}, []string{"helm", "package", "helm"}))
	return h
}

func (h helmClient) login(node, user, password string) (string, error) {
	return h.runLogin(password, "helm", "registry", "login", node, "-u", user, "--password-stdin")
}

func (h helmClient) logout(node string) error { return h.runLogout("helm", "registry", "logout", node) }

// push pushes the chart. Helm adds the chart's name to the address, so it must be the last part of the repository.
func (h helmClient) push(node, repo string) (string, error) {
	return h.run("helm", "push", h.chart, "oci://"+node+"/"+path.Dir(repo))
}

func (h helmClient) pull(node, repo string) (string, error) {
	back := h.newPullDir()
	out, err := h.run("helm", "pull", "oci://"+node+"/"+repo, "--version", "0.1.0", "-d", back)
	if err == nil {
		err = compareFiles(h.chart, filepath.Join(back, "helm-0.1.0.tgz"))
	}
	return out, err
}

// compareFiles returns an error unless two files have the same content.
func compareFiles(a, b string) error {
	x, err := os.ReadFile(a)
	y, errY := os.ReadFile(b)
	if err = errors.Join(err, errY); err == nil && !bytes.Equal(x, y) {
		err = fmt.Errorf("%s and %s differ", a, b)
	}
	return err
}
