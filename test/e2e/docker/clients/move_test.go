//go:build e2e

package clients

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/partial"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/bcrypt"
	"golang.org/x/sync/errgroup"

	api "pier/api/client"
	"pier/test/kit/ports"
	"pier/test/kit/process"
	"pier/test/kit/wait"
)

const (
	oldRepositories, oldVersions = 50, 20
	brokenImage                  = "team/app7:1.3"
	oldPassword                  = "alice's old password"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// account is a client for one registry, with alice's credentials.
type account struct {
	t       *testing.T
	address string
	options []remote.Option
}

func newAccount(t *testing.T, url string) account {
	login := remote.WithAuth(&authn.Basic{Username: "alice", Password: oldPassword})
	puller, err := remote.NewPuller(login)
	check(t, err)
	pusher, err := remote.NewPusher(login)
	check(t, err)
	options := []remote.Option{login, remote.Reuse(puller), remote.Reuse(pusher)}
	return account{t, strings.TrimPrefix(url, "http://"), options}
}

func (a account) reference(image string) name.Reference {
	ref, err := name.ParseReference(a.address + "/" + image)
	check(a.t, err)
	return ref
}

func (a account) push(image string, content remote.Taggable) error {
	return remote.Push(a.reference(image), content, a.options...)
}

// digests returns the digest of each tag, and of all manifests and blobs below it. It pulls and checks their bytes. For
// an image that can't be pulled, it returns "broken".
func (a account) digests() map[string]string {
	repos, err := remote.Catalog(a.t.Context(), a.reference("a").Context().Registry, a.options...)
	check(a.t, err)

	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(8)
	all := map[string]string{}

	for _, repo := range repos {
		tags, err := remote.List(a.reference(repo).Context(), a.options...)
		check(a.t, err)
		for _, tag := range tags {
			group.Go(func() error {
				found, err := a.pull(repo, ":"+tag)
				mu.Lock()
				defer mu.Unlock()
				if all[repo+":"+tag] = strings.Join(found, " "); err != nil {
					all[repo+":"+tag] = "broken"
				}
				return nil
			})
		}
	}

	check(a.t, group.Wait())
	return all
}

func (a account) pull(repo, reference string) ([]string, error) {
	m, err := remote.Get(a.reference(repo+reference), a.options...)
	if err != nil {
		return nil, err
	}

	var parts struct {
		Config            *v1.Descriptor
		Layers, Manifests []v1.Descriptor
	}
	found, err := []string{m.Digest.String(), string(m.MediaType)}, json.Unmarshal(m.Manifest, &parts)
	for _, d := range parts.Manifests {
		below, failed := a.pull(repo, "@"+d.Digest.String())
		found, err = append(found, below...), errors.Join(err, failed)
	}

	if parts.Config != nil {
		parts.Layers = append(parts.Layers, *parts.Config)
	}
	for _, d := range parts.Layers {
		found, err = append(found, d.Digest.String()), errors.Join(err, a.pullBlob(repo, d.Digest))
	}

	return found, err
}

func (a account) pullBlob(repo string, d v1.Hash) error {
	layer, err := remote.Layer(a.reference(repo).Context().Digest(d.String()), a.options...)
	if err != nil {
		return err
	}
	content, err := layer.Compressed()
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, content) // the library checks the digest
	return errors.Join(err, content.Close())
}

// wantDigests compares two results of account.digests. Images that are broken in want must be absent from got.
func wantDigests(t *testing.T, got, want map[string]string) {
	t.Helper()
	want = maps.Clone(want)
	maps.DeleteFunc(want, func(_, digests string) bool { return digests == "broken" })
	for image := range want {
		if got[image] != want[image] {
			t.Errorf("digests of %s = %q, want %q", image, got[image], want[image])
		}
	}
	if len(got) != len(want) {
		t.Errorf("the new registry has %d tags, want %d", len(got), len(want))
	}
}

// tool runs cosign or helm with alice's credentials, and returns the output. The directory home holds cosign's key. An
// unreachable HTTP proxy keeps the program from contacting other machines.
func (a account) tool(home, name string, args ...string) string {
	a.t.Helper()
	config := fmt.Sprintf(`{"auths":{%q:{"auth":%q}}}`, a.address,
		base64.StdEncoding.EncodeToString([]byte("alice:"+oldPassword)))
	check(a.t, os.WriteFile(filepath.Join(home, "config.json"), []byte(config), 0o600))
	env := []string{
		"HOME=" + home, "DOCKER_CONFIG=" + home, "HELM_REGISTRY_CONFIG=" + filepath.Join(home, "config.json"),
		"COSIGN_PASSWORD=", "HTTPS_PROXY=http://127.0.0.1:1",
	}
	return must(a.t)(attempt(home, env, "", program(a.t, name), args...))
}

// sign signs an image with cosign. It stores the signature as a referrer if asReferrer is set, and otherwise under a
// tag, as cosign 2 does.
func (a account) sign(home, image string, asReferrer bool) {
	a.tool(home, "cosign", "sign", "--key", "cosign.key", "--yes", "--tlog-upload=false", "--use-signing-config=false",
		fmt.Sprint("--new-bundle-format=", asReferrer), a.address+"/"+image)
}

func (a account) verify(home, image string, asReferrer bool) {
	a.t.Helper()
	a.tool(home, "cosign", "verify", "--key", "cosign.pub", "--insecure-ignore-tlog",
		fmt.Sprint("--new-bundle-format=", asReferrer), a.address+"/"+image)
}

// smallImage returns a small image on top of the base layer. The higher the version, the later its creation time.
func smallImage(t *testing.T, base v1.Layer, version int, architecture string) v1.Image {
	own, err := random.Layer(1000, types.OCILayer)
	check(t, err)
	img := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	img, err = mutate.ConfigFile(img, &v1.ConfigFile{
		OS: "linux", Architecture: architecture, RootFS: v1.RootFS{Type: "layers"},
		Created: v1.Time{Time: time.Date(2024, 1, version, 0, 0, 0, 0, time.UTC)},
	})
	check(t, err)
	img, err = mutate.AppendLayers(img, base, own)
	check(t, err)
	return img
}

// release returns version 1.N of an application. Every tenth version has two platforms, and every third of the others
// uses Docker's media types.
func release(t *testing.T, base v1.Layer, version int) remote.Taggable {
	if img := smallImage(t, base, version, "amd64"); version%10 != 0 && version%3 == 0 {
		return mutate.ConfigMediaType(mutate.MediaType(img, types.DockerManifestSchema2), types.DockerConfigJSON)
	} else if version%10 != 0 {
		return img
	}
	var index v1.ImageIndex = empty.Index
	for _, architecture := range []string{"amd64", "arm64"} {
		index = mutate.AppendManifests(index, mutate.IndexAddendum{
			Add:      smallImage(t, base, version, architecture),
			Platform: &v1.Platform{OS: "linux", Architecture: architecture},
		})
	}
	return index
}

func baseLayer(t *testing.T) v1.Layer {
	base, err := random.Layer(10_000, types.OCILayer)
	check(t, err)
	return base
}

// startDistribution starts distribution in a directory, with the users of the file htpasswd.
func startDistribution(t *testing.T, dir string) account {
	var users string
	for user, password := range map[string]string{"alice": oldPassword, "bob": "bob's old password"} {
		hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
		check(t, err)
		users += user + ":" + string(hash) + "\n"
	}

	address := ports.Address(t)
	config := fmt.Sprintf("{version: 0.1, log: {level: warn, accesslog: {disabled: true}}, http: {addr: %q}, "+
		"storage: {filesystem: {rootdirectory: data}}, auth: {htpasswd: {realm: old, path: htpasswd}}}", address)
	for file, text := range map[string]string{"htpasswd": users, "config": config, "password": oldPassword} {
		check(t, os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600))
	}

	background(t, dir, "distribution", "env", "OTEL_TRACES_EXPORTER=none", program(t, "registry"), "serve", "config")

	old := newAccount(t, address)
	wait.Until(t, time.Minute, "distribution answers", func() error {
		_, err := remote.Catalog(t.Context(), old.reference("a").Context().Registry, old.options[0])
		return err
	})
	return old
}

// populateOldRegistry pushes images, signatures and charts to the old registry. Then it deletes a layer of brokenImage
// from that registry's storage in dir.
func populateOldRegistry(old account, dir string) {
	t, base := old.t, baseLayer(old.t)

	var group errgroup.Group
	group.SetLimit(8)
	for n := range oldRepositories {
		group.Go(func() (err error) {
			for version := 1; version <= oldVersions && err == nil; version++ {
				err = old.push(fmt.Sprintf("team/app%d:1.%d", n, version), release(t, base, version))
			}
			return err
		})
	}
	check(t, group.Wait())

	old.tool(dir, "cosign", "generate-key-pair")
	old.sign(dir, "team/app1:1.19", false)
	old.sign(dir, "team/app1:1.20", true)

	old.tool(dir, "helm", "create", "shop")
	for _, version := range []string{"0.1.0", "0.2.0"} {
		old.tool(dir, "helm", "package", "shop", "--version", version)
		old.tool(dir, "helm", "push", "--plain-http", "shop-"+version+".tgz", "oci://"+old.address+"/charts")
	}

	img, err := remote.Image(old.reference(brokenImage), old.options...)
	check(t, err)
	m, err := partial.Manifest(img)
	check(t, err)
	hex := m.Layers[1].Digest.Hex
	check(t, os.RemoveAll(filepath.Join(dir, "data/docker/registry/v2/blobs/sha256", hex[:2], hex)))
}

// pier runs a command on a node, checks its exit code, and returns its output.
func pier(t *testing.T, node *process.Node, code int, args ...string) string {
	t.Helper()
	out, err := node.Pier(t.Context(), args...)
	if exit, failed := errors.AsType[*exec.ExitError](err); failed && exit.ExitCode() == code {
		out += "\n" + string(exit.Stderr)
	} else if err != nil || code != 0 {
		t.Fatalf("pier %s: want the exit code %d: %v\n%s", args, code, err, out)
	}
	t.Logf("$ pier %s\n%.1000s", strings.Join(args, " "), out)
	return out
}

// startMigrationTarget starts a cluster with the users of the old registry. It returns the first node, and a client for
// the last one.
func startMigrationTarget(t *testing.T, dir string, nodes int) (*process.Node, account) {
	c := startCluster(t, nodes)
	node := c.Nodes[0]
	_, err := node.PierWithInput(t.Context(), rootPassword, "user", "add", "root", "--password-stdin")
	check(t, err)
	pier(t, node, 0, "user", "import", "--htpasswd", filepath.Join(dir, "htpasswd"), "--group", "dev")
	pier(t, node, 0, "access", "grant", "group:dev", "push", "**")
	return node, newAccount(t, c.Nodes[nodes-1].URL)
}

// wantMigrated checks that a migration has preserved the images, signatures, charts and the order of the versions.
func wantMigrated(t *testing.T, node *process.Node, here account, dir string, digests map[string]string) {
	wantDigests(t, here.digests(), digests)
	here.verify(dir, "team/app1:1.19", false)
	here.verify(dir, "team/app1:1.20", true)
	here.tool(dir, "helm", "pull", "--plain-http", "oci://"+here.address+"/charts/shop", "--version", "0.2.0", "-d",
		t.TempDir())

	var effect api.PolicyEffect
	out := pier(t, node, 0, "policy", "test", "team/**", "--keep-last", "3", "-o", "json")
	check(t, json.Unmarshal([]byte(out), &effect))

	kept := map[string][]string{}
	for _, r := range effect.Results {
		if r.Keep && !strings.HasPrefix(r.Tag, "sha256-") {
			kept[r.Repository] = append(kept[r.Repository], r.Tag)
		}
	}

	for n := range oldRepositories {
		if got := kept[fmt.Sprint("team/app", n)]; !slices.Equal(got, []string{"1.20", "1.19", "1.18"}) {
			t.Errorf("--keep-last 3 keeps %v of team/app%d, want 1.20, 1.19 and 1.18", got, n)
		}
	}

	check(t, here.push("team/app1:new", release(t, baseLayer(t), 1)))
}

// The test follows docs/guides/migrate-from-distribution.md. It imports a distribution registry with 1,000 tags,
// first from its directory and then over the network.
func TestMigrationFromDistributionPreservesImages(t *testing.T) {
	dir := t.TempDir()
	old := startDistribution(t, dir)
	populateOldRegistry(old, dir)
	digests := old.digests()
	if len(digests) != oldRepositories*oldVersions+4 || digests[brokenImage] != "broken" {
		t.Fatalf("the old registry has %d tags, and %s is %q; want %d tags, and that image broken",
			len(digests), brokenImage, digests[brokenImage], oldRepositories*oldVersions+4)
	}

	t.Run("from its directory", func(t *testing.T) {
		node, here := startMigrationTarget(t, dir, 1)
		data := filepath.Join(dir, "data")
		list := func() string { return run(t, nil, "find", data, "-printf", `%p %s %T@ %C@\n`) }
		before := list()
		pier(t, node, 1, "import", data, "--dry-run")
		wantOutput(t, pier(t, node, 1, "import", data),
			`^51 repositories: 1,003 tags added.*\n1 could not be copied:\n  `+brokenImage+`: the source lacks the layer`)
		wantOutput(t, pier(t, node, 1, "import", data), `0 tags added, 1,003 unchanged; 0 B copied`)
		if list() != before {
			t.Error("the import changed the files in its source directory, want them untouched")
		}
		wantMigrated(t, node, here, dir, digests)
	})

	t.Run("live", func(t *testing.T) {
		node, here := startMigrationTarget(t, dir, 3)
		pushing, stop := context.WithCancel(t.Context())
		defer stop()
		var pushes errgroup.Group
		pushes.Go(func() (err error) {
			// Push one more image after the first sync run has ended.
			for n, base, last := 0, baseLayer(t), false; !last && err == nil; n++ {
				last = pushing.Err() != nil
				img := release(t, base, n%oldVersions+1)
				err = errors.Join(old.push(fmt.Sprintf("busy/app%d:%d", n%3, n%30), img), old.push("busy/app0:latest", img))
			}
			return err
		})
		pier(t, node, 0, "upstream", "add", old.address, "--as", "/", "--allow", "**", "--ahead", "**", "--user", "alice",
			"--password-file", filepath.Join(dir, "password"))
		if got, err := here.pull("team/app49", ":1.20"); strings.Join(got, " ") != digests["team/app49:1.20"] || err != nil {
			t.Errorf("digests from a pull during the migration = %v, %v, want those of the old registry", got, err)
		}
		pier(t, node, 0, "upstream", "ls")
		pier(t, node, 1, "upstream", "sync", old.address)
		stop()
		check(t, pushes.Wait())
		wantOutput(t, pier(t, node, 1, "upstream", "rm", old.address, "--yes"), brokenImage)
		wantOutput(t, pier(t, node, 0, "upstream", "rm", old.address, "--force", "--yes"), brokenImage)
		wantMigrated(t, node, here, dir, old.digests())
	})
}
