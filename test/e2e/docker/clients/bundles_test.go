//go:build e2e

package clients

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/opencontainers/go-digest"
)

// The test follows docs/guides/air-gap.md: three bundles carry images and signatures from one cluster to another.
func TestBundlesCrossAnAirGap(t *testing.T) {
	dir, base := t.TempDir(), baseLayer(t)
	office, factory := startCluster(t, 1).Nodes[0], startCluster(t, 3).Nodes
	from, to := newAccount(t, office.URL), newAccount(t, factory[2].URL)
	bundle := func(day string) string { return filepath.Join(dir, day+".tar") }
	from.tool(dir, "cosign", "generate-key-pair")

	for _, version := range []int{1, 2, 3, 10} {
		check(t, from.push(fmt.Sprint("factory/app:1.", version), release(t, base, version)))
	}
	check(t, from.push("factory/app:latest", release(t, base, 11)))
	from.sign(dir, "factory/app:1.10", true)
	wantOutput(t, pier(t, office, 0, "export", bundle("monday"), "factory/**"), "5 tags and 1 referrer")
	monday := from.digests()

	check(t, from.push("factory/app:latest", release(t, base, 13)))
	check(t, from.push("factory/robot:1", release(t, base, 20)))
	wantOutput(t, pier(t, office, 0, "export", bundle("tuesday"), "factory/**", "--since", bundle("monday")),
		"2 tags changed")

	from.sign(dir, "factory/app:1.1", true)
	from.sign(dir, "factory/app:1.2", false)
	wantOutput(t, pier(t, office, 0, "export", bundle("wednesday"), "factory/**", "--since", bundle("tuesday")),
		"1 tag and 1 referrer changed")

	pier(t, factory[0], 0, "import", bundle("monday"))
	wantOutput(t, pier(t, factory[0], 1, "import", bundle("wednesday")), "import tuesday.tar first")
	wantDigests(t, to.digests(), monday)
	pier(t, factory[1], 0, "import", bundle("tuesday"))
	pier(t, factory[0], 0, "import", bundle("wednesday"))
	wantDigests(t, to.digests(), from.digests())
	to.verify(dir, "factory/app:1.10", true)
	to.verify(dir, "factory/app:1.1", true)
	to.verify(dir, "factory/app:1.2", false)

	for _, tag := range []string{"1.1", "1.10"} {
		image := "oci-archive:" + bundle("monday") + ":factory/app:" + tag
		// Copying the image makes Skopeo read and verify all layers.
		run(t, nil, "skopeo", "copy", "--all", image, "oci:"+t.TempDir())
		got := digest.FromString(run(t, nil, "skopeo", "inspect", "--raw", image))
		if !strings.HasPrefix(monday["factory/app:"+tag], got.String()) {
			t.Errorf("Skopeo read the digest %s for factory/app:%s from the bundle, want the digest of the exported image",
				got, tag)
		}
	}
}

// Image archives that Docker, Skopeo and crane have written can be imported, and the image keeps its ID.
func TestImportArchivesFromClients(t *testing.T) {
	node, dir := startCluster(t, 1).Nodes[0], t.TempDir()
	here, image := newAccount(t, node.URL), dockerImage(t, "saved")
	file := func(name string) string { return filepath.Join(dir, name) }

	run(t, nil, "docker", "save", "-o", file("docker"), image)
	run(t, nil, "gzip", "--keep", file("docker"))
	pier(t, node, 0, "import", file("docker"), "--as", "docker")
	repo, tag, _ := strings.Cut(image, ":")
	first := here.address + "/docker/" + repo + ":" + tag

	run(t, nil, program(t, "crane"), "pull", first, file("crane"))
	run(t, nil, "skopeo", "copy", "docker-archive:"+file("docker"), "docker-archive:"+file("skopeo")+":"+image)
	run(t, nil, "skopeo", "copy", "--src-tls-verify=false", "--preserve-digests", "docker://"+first,
		"oci-archive:"+file("oci")+":"+image)

	id := run(t, nil, "docker", "inspect", "--format", "{{.Id}}", image)
	for _, name := range []string{"docker.gz", "crane", "skopeo", "oci"} {
		pier(t, node, 0, "import", file(name), map[bool]string{true: "docker/"}[name == "crane"]+repo, "--as", name)
		img, err := remote.Image(here.reference(name+":"+tag), here.options...)
		check(t, err)
		if got, err := img.ConfigName(); got.String() != id || err != nil {
			t.Errorf("%s: the image has the ID %s, want %s; %v", name, got, id, err)
		}
	}

	run(t, nil, "docker", "image", "rm", image)
	run(t, nil, "docker", "pull", first)
	if got := run(t, nil, "docker", "inspect", "--format", "{{.Id}}", first); got != id {
		t.Errorf("ID of the imported image after docker pull = %s, want %s", got, id)
	}

	run(t, nil, "docker", "image", "rm", first)
}
