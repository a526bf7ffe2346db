//go:build e2e

package release

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pier/test/kit/process"
	"pier/test/kit/wait"
)

// startARM starts a node from the archive for arm64, under QEMU, and returns its address.
func startARM(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	run(t, "tar", "-xf", "dist/pier_"+version+"_linux_arm64.tar.gz", "--strip-components=1", "-C", dir)
	wrapper := filepath.Join(dir, "qemu-pier")
	script := fmt.Appendf(nil, "#!/bin/sh\nexec qemu-aarch64-static '%s/pier' \"$@\"\n", dir)
	if err := os.WriteFile(wrapper, script, 0o755); err != nil {
		t.Fatal(err)
	}
	wantContains(t, run(t, wrapper, "version"), "pier v"+version+" ", "linux/arm64")
	c := process.StartForTest(t, process.Config{Binary: wrapper, Nodes: 1})
	return strings.TrimPrefix(c.URLs()[0], "http://")
}

// The released container image runs, and has the same settings and files as a locally built one. The image is pushed to
// and pulled from an arm64 node, which also tests the arm64 binary.
func TestReleasedImageRuns(t *testing.T) {
	image := startARM(t) + "/" + uniqueName() + ":v" + version
	run(t, "skopeo", "copy", "--all", "--dest-tls-verify=false", "oci-archive:dist/pier-image.tar", "docker://"+image)
	wantContains(t, run(t, "skopeo", "inspect", "--raw", "--tls-verify=false", "docker://"+image), `"amd64"`, `"arm64"`)
	run(t, "docker", "pull", image)
	t.Cleanup(func() { run(t, "docker", "rmi", image) })
	container := create(t, image)
	run(t, "docker", "start", container)
	wait.Until(t, 2*time.Minute, "a healthy container", func() error {
		return exec.Command("docker", "exec", container, "pier", "health").Run()
	})
	released := run(t, "docker", "exec", container, "pier", "version")
	wantContains(t, released, "pier v"+version+" ", "linux/amd64")

	local := uniqueName()
	run(t, "make", "image", "VERSION=v"+version, "IMAGE="+local)
	t.Cleanup(func() { run(t, "docker", "rmi", local) })
	if got := run(t, "docker", "run", "--rm", local, "version"); got != released {
		t.Errorf("the version of the local image = %q, want the same versions of Pier and Go as in %q", got, released)
	}
	if got, want := describe(t, image), describe(t, local); got != want {
		t.Errorf("the released image has these settings and files:\n%s\nwant those of deploy/Dockerfile.local:\n%s",
			got, want)
	}
}

func TestReleasedChartRenders(t *testing.T) {
	const helm, chart = ".build/bin/helm", "dist/pier-" + version + ".tgz"
	repository, dir := "oci://"+startARM(t)+"/charts", t.TempDir()
	run(t, helm, "push", "--plain-http", chart, repository)
	run(t, helm, "pull", "--plain-http", "--version", version, "--destination", dir, repository+"/pier")
	rendered := run(t, helm, "template", "pier", filepath.Join(dir, filepath.Base(chart)),
		"--values", "deploy/chart/examples/three-nodes.yaml")
	wantContains(t, rendered, "kind: StatefulSet", ":v"+version)
}

// describe returns the settings of an image, and the mode, owner and name of each file.
func describe(t *testing.T, image string) string {
	t.Helper()
	var text strings.Builder
	format := "{{with .Config}}"
	for field := range strings.FieldsSeq("Env User Volumes ExposedPorts Healthcheck Entrypoint Cmd WorkingDir Labels") {
		format += "{{json ." + field + "}}\n"
	}
	text.WriteString(run(t, "docker", "image", "inspect", "--format", format+"{{end}}", image))
	archive := filepath.Join(t.TempDir(), "files.tar")
	run(t, "docker", "export", "--output", archive, create(t, image))
	for line := range strings.Lines(run(t, "tar", "--numeric-owner", "-tvf", archive)) {
		fields := strings.Fields(line)
		fmt.Fprintln(&text, fields[0], fields[1], fields[5])
	}
	return text.String()
}
