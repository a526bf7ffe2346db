//go:build e2e

package docker

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"pier/test/kit/wait"
)

// The test follows the usual tutorial for private registries: start an open container, push, pull.
func TestSingleContainerPushAndPull(t *testing.T) {
	name := prefix() + "-single-" + randomName(t)
	docker(t, "volume", "create", name)
	t.Cleanup(func() { docker(t, "volume", "rm", name) })
	docker(t, "run", "-d", "--name", name, "-p", "127.0.0.1::5000", "-v", name+":/data",
		"--restart=always", "--read-only", "-e", "PIER_OPEN=true", "pier")
	t.Cleanup(func() {
		if t.Failed() {
			logs, err := try("", nil, "sh", "-c", "docker logs --tail 60 "+name+" 2>&1")
			t.Logf("logs (%v):\n%s", err, logs)
		}
		docker(t, "rm", "-f", name)
	})
	wait.Until(t, 60*time.Second, name+" healthy", func() error { return healthy(name) })
	registry := docker(t, "port", name, "5000/tcp")

	i := newLayeredImage(t, 3, 100<<10)
	i.push(t, registry, "mydocker:0.1")
	for path, want := range map[string]string{
		"/v2/_catalog":           `{"repositories":["mydocker"]}`,
		"/v2/mydocker/tags/list": `{"name":"mydocker","tags":["0.1"]}`,
	} {
		got, err := get("http://" + registry + path)
		if err != nil || got != want {
			t.Errorf("GET %s = %q, %v, want %q", path, got, err, want)
		}
	}
	i.removeFromDocker(t)
	i.pull(t, registry, "mydocker:0.1")

	crash(t, name)
	wait.Until(t, 60*time.Second, name+" healthy again", func() error {
		if n := docker(t, "inspect", "--format", "{{.RestartCount}}", name); n != "1" {
			return errors.New(n + " restarts")
		}
		return healthy(name)
	})
	i.pull(t, docker(t, "port", name, "5000/tcp"), "mydocker:0.1")
	if out := docker(t, "exec", name, "pier", "cluster", "status"); !strings.Contains(out, "leader") {
		t.Errorf("pier cluster status printed %q, want it to show a leader", out)
	}
	// Check that the data directory isn't world-readable. A user couldn't correct its mode, because the image has no
	// shell.
	if out := docker(t, "exec", name, "pier", "doctor", "--all"); !strings.Contains(out,
		"the directory is not world-readable") {
		t.Errorf("pier doctor printed %q, want it to confirm that the data directory isn't world-readable", out)
	}

	// After a restart, a registry with users still accepts logins and pushes from its own machine.
	if _, err := try("", nil, "sh",
		"-c", "echo correct horse | docker exec -i "+name+" pier user add root --password-stdin"); err != nil {
		t.Fatal(err)
	}
	docker(t, "restart", name)
	wait.Until(t, 60*time.Second, name+" healthy with users", func() error { return healthy(name) })
	registry = docker(t, "port", name, "5000/tcp")
	docker(t, "login", "-u", "root", "-p", "correct horse", registry)
	t.Cleanup(func() { docker(t, "logout", registry) })
	newLayeredImage(t, 1, 100<<10).push(t, registry, "mydocker:0.2")
}

// The log and the refusals of a container without any settings name a command, which lets its user in.
func TestBareContainerSaysHowToGetIn(t *testing.T) {
	name := prefix() + "-bare-" + randomName(t)
	docker(t, "run", "-d", "--name", name, "--hostname", "node1", "-p", "127.0.0.1::5000", "pier")
	t.Cleanup(func() { docker(t, "rm", "-fv", name) })
	wait.Until(t, 60*time.Second, name+" healthy", func() error { return healthy(name) })
	registry := docker(t, "port", name, "5000/tcp")

	i := newLayeredImage(t, 1, 100<<10)
	docker(t, "tag", i.name, registry+"/refused")
	defer docker(t, "rmi", registry+"/refused")

	command := "docker exec -it " + docker(t, "inspect", "--format", "{{.Id}}", name)[:12] + " pier user add admin"
	for _, attempt := range []string{
		"docker logs " + name,
		"docker push " + registry + "/refused",
		"docker pull " + registry + "/refused",
		"docker login -u admin -p guess " + registry,
		"curl -s http://" + registry + "/v2/",
		"curl -s -H 'Accept: text/html' http://" + registry + "/",
	} {
		if out, _ := try("", nil, "sh", "-c", attempt+" 2>&1"); !strings.Contains(out, command) {
			t.Errorf("%s printed %q, want the command %q", attempt, out, command)
		}
	}

	// The program script provides the terminal on which the command asks for the password twice.
	typing := "printf 'correct horse\\ncorrect horse\\n' | script -qec '" + command + "' /dev/null"
	if _, err := try("", nil, "sh", "-c", typing); err != nil {
		t.Fatal(err)
	}

	docker(t, "login", "-u", "admin", "-p", "correct horse", registry)
	t.Cleanup(func() { docker(t, "logout", registry) })
	i.push(t, registry, "app:1")
}

func get(url string) (string, error) {
	resp, err := (&http.Client{Timeout: 10 * time.Second}).Get(url)
	if err != nil {
		return "", err
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return "", err
	}
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s", resp.Status, body)
	}
	return strings.TrimSpace(string(body)), nil
}
