//go:build e2e

package clients

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"pier/test/kit/image"
	"pier/test/kit/wait"
)

// buildKit builds an image with one file and pushes it. It pulls the image as the base of another build. BuildKit has
// no login command, and reads Docker's credentials.
type buildKit struct{ kit }

func newBuildKit(t *testing.T, k kit) client {
	b := buildKit{k}
	if err := os.WriteFile(filepath.Join(b.home, "noise"), image.RandomBytes(200<<10), 0o644); err != nil {
		t.Fatal(err)
	}

	dir := daemonDir(t)
	address := "unix://" + dir + "/sock"

	// Only the daemon knows the CA, as the manual recommends.
	daemonEnv := slices.Clone(k.withClusterCA().env)
	b.env = append(b.env, "BUILDKIT_HOST="+address, "BUILDKIT_NO_CLIENT_TOKEN=true")

	background(t, dir, "buildkitd", "env", append(daemonEnv, "buildkitd", "--root", dir, "--addr", address,
		"--otel-socket-path", dir+"/otel", "--containerd-worker=false", "--oci-worker-net", "host")...)
	wait.Until(t, time.Minute, "buildkitd responds", func() error {
		_, err := b.run("buildctl", "debug", "workers")
		return err
	})
	return b
}

// daemonDir creates a directory whose path is short enough for a socket. It vanishes with the client machine's /run.
func daemonDir(t *testing.T) string {
	return must(t)(os.MkdirTemp("/run", "daemon"))
}

func (b buildKit) login(node, user, password string) (string, error) {
	// Unlike Docker, crane saves a wrong password, so that BuildKit gets to try it.
	return craneClient(b).login(node, user, password)
}

func (b buildKit) logout(node string) error { return craneClient(b).logout(node) }

func (b buildKit) build(dockerfile string, flags ...string) (string, error) {
	if err := os.WriteFile(filepath.Join(b.home, "Dockerfile"), []byte(dockerfile), 0o644); err != nil {
		return "", err
	}

	args := []string{"build", "--frontend", "dockerfile.v0", "--local", "context=.", "--local", "dockerfile=."}
	return b.run("buildctl", append(args, flags...)...)
}

// push adds a provenance attestation, as `docker buildx build --push` does.
func (b buildKit) push(node, repo string) (string, error) {
	return b.build("FROM scratch\nCOPY noise /\n", "--opt", "attest:provenance=mode=min",
		"--output", "type=image,push=true,name="+node+"/"+repo+":1")
}

func (b buildKit) pull(node, repo string) (string, error) {
	// The build history would keep the layer in the daemon's store.
	if out, err := b.all([]string{"buildctl", "prune-histories"}, []string{"buildctl", "prune", "--all"}); err != nil {
		return out, err
	}

	back := b.newPullDir()
	out, err := b.build("FROM "+node+"/"+repo+":1\n", "--output", "type=local,dest="+back)
	if err != nil {
		return out, err
	}

	wantOutput(b.t, out, `sha256:\w+ [\d.]+kB / [\d.]+kB`) // BuildKit shows this progress only for a download.
	return out, compareFiles(filepath.Join(b.home, "noise"), filepath.Join(back, "noise"))
}
