//go:build e2e

package docker

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// prefix returns the prefix for the names of all Docker objects that the tests create.
func prefix() string {
	if p := os.Getenv("PIER_TEST_PROJECT"); p != "" {
		return p
	}
	return "piertest"
}

// randomName returns a random string, for names that no other test or run has.
func randomName(t *testing.T) string {
	t.Helper()
	b := make([]byte, 4)
	if _, err := rand.Read(b); err != nil {
		t.Fatal(err)
	}
	return hex.EncodeToString(b)
}

// try runs a program and returns its output. If the program fails, the returned error includes its standard error.
func try(dir string, env []string, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 8*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	var out, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &stderr
	if err := cmd.Run(); err != nil {
		return out.String(), fmt.Errorf("%s %s: %w\n%s%s", name, strings.Join(args, " "), err, out.String(), stderr.String())
	}
	return strings.TrimSpace(out.String()), nil
}

// docker runs the docker program, and fails the test if that fails.
func docker(t *testing.T, args ...string) string {
	t.Helper()
	out, err := try("", nil, "docker", args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func healthy(container string) error {
	out, err := try("", nil, "docker", "inspect", "--format", "{{.State.Status}} {{.State.Health.Status}}", container)
	if err != nil {
		return err
	}
	if out != "running healthy" {
		return errors.New(out)
	}
	return nil
}

// processOf returns the host's ID of a container's process.
func processOf(t *testing.T, container string) int {
	t.Helper()
	pid, err := strconv.Atoi(docker(t, "inspect", "--format", "{{.State.Pid}}", container))
	if err != nil || pid <= 1 {
		t.Fatalf("process ID of the container %s = %d, %v, want a number above 1", container, pid, err)
	}
	return pid
}

func kill(t *testing.T, pid int) {
	t.Helper()
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
}

// crash kills a container's process directly, not through Docker, so that Docker's restart policy restarts it.
func crash(t *testing.T, container string) {
	t.Helper()
	kill(t, processOf(t, container))
}

// image is a uniquely named image in the local Docker engine. Its ID is the digest of its configuration, which contains
// the digests of all its layers.
type image struct{ name, id string }

// newLayeredImage creates an image with n layers of random bytes.
func newLayeredImage(t *testing.T, n int64, size int64) image {
	t.Helper()
	img, err := random.Image(size, n)
	if err != nil {
		t.Fatal(err)
	}
	ref := prefix() + "-layers:" + randomName(t)
	tag, err := name.NewTag(ref)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "image.tar")
	if err := tarball.WriteToFile(file, tag, img); err != nil {
		t.Fatal(err)
	}
	docker(t, "load", "-q", "-i", file)
	return trackImage(t, ref)
}

// newDebianImage creates a Debian image that shares no layer with other images, so that removing it from Docker removes
// all its layers. It fails the test if debian:bookworm-slim is neither present nor can be pulled.
func newDebianImage(t *testing.T) image {
	t.Helper()
	stamp := randomName(t)
	ref := prefix() + "-debian:" + stamp
	container := prefix() + "-export-" + stamp
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "stamp"), []byte(stamp), 0o644); err != nil {
		t.Fatal(err)
	}
	docker(t, "create", "--name", container, "debian:bookworm-slim", "true")
	defer docker(t, "rm", container)
	docker(t, "cp", filepath.Join(dir, "stamp"), container+":/stamp")
	if _, err := try(dir, nil, "sh", "-ec", "docker export "+container+" | docker import - "+ref); err != nil {
		t.Fatal(err)
	}
	return trackImage(t, ref)
}

// trackImage looks up an image in the engine, and removes it when the test ends.
func trackImage(t *testing.T, name string) image {
	t.Helper()
	t.Cleanup(func() { _, _ = try("", nil, "docker", "rmi", "-f", name) })
	return image{name: name, id: docker(t, "inspect", "--format", "{{.Id}}", name)}
}

// push pushes the image to the registry as ref. It calls the given callbacks as soon as the push has finished.
func (i image) push(t *testing.T, registry, ref string, then ...func()) {
	t.Helper()
	full := registry + "/" + ref
	docker(t, "tag", i.name, full)
	defer docker(t, "rmi", full)
	docker(t, "push", "-q", full)
	for _, f := range then {
		f()
	}
}

// removeFromDocker removes the image from the engine, so the next pull has to transfer all of it.
func (i image) removeFromDocker(t *testing.T) {
	t.Helper()
	docker(t, "rmi", i.name)
}

// pull pulls ref from the registry, compares it with the image, and removes it again.
func (i image) pull(t *testing.T, registry, ref string) {
	t.Helper()
	full := registry + "/" + ref
	docker(t, "pull", "-q", full)
	defer docker(t, "rmi", full)
	if id := docker(t, "inspect", "--format", "{{.Id}}", full); id != i.id {
		t.Fatalf("ID of the pulled image %s = %s, want %s", full, id, i.id)
	}
}

// repository returns the root directory of this repository.
func repository(t *testing.T) string {
	t.Helper()
	out, err := try("", nil, "go", "list", "-m", "-f", "{{.Dir}}")
	if err != nil {
		t.Fatal(err)
	}
	return out
}
