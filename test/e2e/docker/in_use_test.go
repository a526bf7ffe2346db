//go:build e2e

package docker

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"pier/test/kit/process"
)

// idleProgram runs until it is stopped.
const idleProgram = `package main

import "time"

func main() { time.Sleep(time.Hour) }
`

// One container runs by digest, and one by a tag that then moves. `docker ps` names neither of their images.
func TestManualsReportProtectsRunningContainers(t *testing.T) {
	binary, err := process.Build(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}

	node := process.StartForTest(t, process.Config{Binary: binary, Nodes: 1}).Nodes[0]
	pier := func(args ...string) string {
		t.Helper()
		out, err := node.Pier(t.Context(), args...)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}

	app := strings.TrimPrefix(node.URL, "http://") + "/" + prefix() + "/app"
	program := buildIdleProgram(t)

	pinned := pushIdleImage(t, program, app, "pinned")
	startContainer(t, pinned)

	replaced := pushIdleImage(t, program, app, "stable")
	startContainer(t, app+":stable")

	unlisted := pushIdleImage(t, program, app, "unlisted")
	pushIdleImage(t, program, app, "stable")

	if _, err := node.PierWithInput(t.Context(), "correct horse", "user", "add", "root", "--password-stdin"); err != nil {
		t.Fatal(err)
	}
	env := []string{
		"PATH=" + filepath.Dir(binary) + ":" + os.Getenv("PATH"),
		"PIER_SERVER=" + node.URL,
		"PIER_TOKEN=" + strings.TrimSpace(pier("robot", "add", "host", "--grant", "report:**")),
	}

	out, err := try(t.TempDir(), env, "sh", "-c", dockerReportCommand(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Log(out)

	t.Log(pier("policy", "set", "**", "--keep-last", "1", "--yes"))
	t.Log(pier("policy", "run", "--yes"))
	t.Log(pier("trash", "empty", "--yes"))
	t.Log(pier("storage", "gc", "--now", "--untagged", "--yes"))

	for reference, wantKept := range map[string]bool{pinned: true, replaced: true, unlisted: false} {
		if _, err := node.Pier(t.Context(), "image", "show", reference); (err == nil) != wantKept {
			t.Errorf("after retention and garbage collection, showing %s = %v, want kept = %t", reference, err, wantKept)
		}
	}
}

// dockerReportCommand returns the command with which the guide reports the images of a Docker host.
func dockerReportCommand(t *testing.T) string {
	guide, err := os.ReadFile(filepath.Join(repository(t), "docs/guides/in-use.md"))
	if err != nil {
		t.Fatal(err)
	}

	block := regexp.MustCompile("```\n(docker [^`]*in-use set[^`]*)```").FindSubmatch(guide)
	if block == nil {
		t.Fatal("the guide has no block that begins with docker and runs `pier image in-use set`, want one")
	}
	return string(block[1])
}

// buildIdleProgram returns the path of a tar archive whose only file is the static program idle.
func buildIdleProgram(t *testing.T) string {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "idle.go"), []byte(idleProgram), 0o600); err != nil {
		t.Fatal(err)
	}

	if _, err := try(dir, []string{"CGO_ENABLED=0"}, "sh", "-ec", "go build idle.go; tar cf idle.tar idle"); err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, "idle.tar")
}

// pushIdleImage pushes a new image that runs the program, and returns its name with its digest.
func pushIdleImage(t *testing.T, program, repo, tag string) string {
	id := docker(t, "import", "-c", `CMD ["/idle"]`, "-c", "LABEL stamp="+randomName(t), program, repo+":"+tag)
	t.Cleanup(func() { _, _ = try("", nil, "docker", "rmi", "-f", id) })

	docker(t, "push", "-q", repo+":"+tag)
	return docker(t, "image", "inspect", "-f", "{{index .RepoDigests 0}}", id)
}

func startContainer(t *testing.T, reference string) {
	name := prefix() + "-in-use-" + randomName(t)
	t.Cleanup(func() { _, _ = try("", nil, "docker", "rm", "-f", name) })

	docker(t, "run", "-d", "--name", name, "--network", "none", reference)
}
