package promises

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pier/api/backup"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

// putManifest pushes a manifest and returns it. If tag is empty, the manifest is pushed by its digest.
func putManifest(c *harness.Cluster, repo, tag string, manifest image.Blob) image.Blob {
	c.T.Helper()

	path := "/v2/" + repo + "/manifests/" + cmp.Or(tag, manifest.Digest.String())
	_, _, err := c.Nodes[0].Want(http.StatusCreated, "PUT", path, manifest.Body, "Content-Type", manifest.MediaType)
	c.Must(err)
	return manifest
}

// describeRepository returns the tags and manifests of a repository, with the digests that refer to each manifest.
func describeRepository(c *harness.Cluster, repo string) map[string]string {
	c.T.Helper()

	// List the tags first, which makes the node catch up with the leader before its state is read directly.
	_, _, err := c.Nodes[0].Want(http.StatusOK, "GET", "/v2/"+repo+"/tags/list", nil)
	c.Must(err)

	out := map[string]string{}
	state := c.Nodes[0].State()
	tags, _, err := state.TagsByTime(oci.Repo(repo), "", 100)
	c.Must(err)
	for i, t := range tags {
		out[fmt.Sprint("tag ", i)] = fmt.Sprint(t.Tag, " ", t.Digest)
	}

	all, _, err := state.Manifests(oci.Repo(repo), "", 100)
	c.Must(err)
	for _, d := range all {
		m, err := state.Manifest(oci.Repo(repo), d)
		c.Must(err)
		referrers := []string{m.MediaType}
		c.Must(state.Referrers(oci.Repo(repo), d, fsm.ReferrerQuery{}, func(r oci.Descriptor) bool {
			referrers = append(referrers, r.Digest.String())
			return true
		}))
		out[d.String()] = strings.Join(referrers, " ")
	}

	return out
}

// A repository comes back into the running cluster with all tags, indexes and signatures. Only what the cluster lacks
// is sent.
func TestRepositoryRestoreIsCompleteAndSendsOnlyMissingBlobs(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		first, second := harness.NewImage("team/app", "z", 70_000), harness.NewImage("team/app", "b", 80_000, 100)
		c.Must(c.Nodes[0].Push(first))
		c.Must(c.Nodes[0].Push(second))
		manifest := image.NewBlob(oci.TypeOCIManifest, first.Manifest)
		index := putManifest(c, "team/app", "multi", image.Index{Manifests: image.Descriptors(manifest)}.Build())
		nested := putManifest(c, "team/app", "", image.Index{Manifests: image.Descriptors(index)}.Build())
		putManifest(c, "team/app", "", image.Manifest{
			ArtifactType: "application/signature",
			Config:       image.Describe("application/example", first.Blobs[first.AnyBlob()]),
			Subject:      &nested.Descriptor,
		}.Build())
		want := describeRepository(c, "team/app")
		saved, p := backUpToDir(c, t.TempDir())
		admin := c.Nodes[1].Control()
		restore := func(pattern, as string) backup.Restored {
			t.Helper()
			out, err := saved.RestoreRepositories(t.Context(), p, pattern, as, admin, noProgress)
			c.Must(err)
			return out
		}

		if r := restore("team/app", "team/app-old"); r.SentBlobs != 0 || r.Tags != 3 {
			t.Errorf("restore under a new name = %+v, want 3 tags and no blobs sent", r)
		}
		if got := describeRepository(c, "team/app-old"); !maps.Equal(got, want) {
			t.Errorf("content restored under a new name = %v\nwant %v", got, want)
		}

		_, err := client.DeleteImages.Do(t.Context(), admin, client.DeleteRequest{
			Repository: "team/app", Tags: []client.TagAt{{Tag: "z"}},
		})
		c.Must(err)
		restore("team/app", "")
		if got := describeRepository(c, "team/app"); !maps.Equal(got, want) {
			t.Errorf("content after restoring the oldest tag = %v\nwant %v", got, want)
		}

		for _, name := range []string{"team/app", "team/app-old"} {
			c.Must(client.DeleteRepository.Run(t.Context(), admin, client.RepositoryName{Repository: name}))
		}
		if r := restore("team/**", ""); r.SentBlobs != int64(len(first.Blobs)+len(second.Blobs)) || r.Repositories != 1 {
			t.Errorf("restore of a deleted repository = %+v, want one repository with all its blobs sent", r)
		}
		if got := describeRepository(c, "team/app"); !maps.Equal(got, want) {
			t.Errorf("content after restoring the deleted repository = %v\nwant %v", got, want)
		}
		if r := restore("team/app", ""); r.SentBlobs != 0 || r.Tags != 3 {
			t.Errorf("repeated restore = %+v, want 3 tags and no blobs sent", r)
		}
		c.Whole(first, second)
	})
}

// A restore never moves a tag. If it would have to, it fails without restoring anything.
func TestRestoreMovesNoTag(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		old, moved := harness.NewImage("team/app", "latest", 1000), harness.NewImage("team/app", "latest", 1000)
		other := harness.NewImage("team/app", "other", 1000)
		c.Must(c.Nodes[0].Push(old))
		c.Must(c.Nodes[0].Push(other))
		saved, p := backUpToDir(c, t.TempDir())
		admin := c.Nodes[0].Control()

		c.Must(c.Nodes[0].Push(moved))
		_, err := client.DeleteImages.Do(t.Context(), admin,
			client.DeleteRequest{Repository: "team/app", Tags: []client.TagAt{{Tag: "other"}}})
		c.Must(err)

		_, err = saved.RestoreRepositories(t.Context(), p, "team/app", "", admin, noProgress)
		if err == nil || !strings.Contains(err.Error(), "team/app:latest") {
			t.Errorf("restore over a moved tag = %v, want an error that names team/app:latest", err)
		}

		c.Must(c.Nodes[0].Pull(moved))
		if _, _, err := c.Nodes[0].Want(http.StatusNotFound, "GET", "/v2/team/app/manifests/other", nil); err != nil {
			t.Errorf("the deleted tag should still be absent after a refused restore: %v", err)
		}
	})
}

// Images with a damaged or missing layer are left out and reported. The other images are restored.
func TestRepositoryRestoreSkipsAndReportsDamagedImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		whole, missing := harness.NewImage("app", "whole", 1000), harness.NewImage("app", "missing", 1000)
		damaged := harness.NewImage("app", "damaged", 100_000)
		for _, img := range []harness.Image{whole, missing, damaged} {
			c.Must(c.Nodes[0].Push(img))
		}

		path := t.TempDir()
		saved, p := backUpToDir(c, path)
		admin := c.Nodes[0].Control()

		c.Must(os.Remove(filepath.Join(path, "blobs/sha256", missing.AnyBlob().Encoded())))
		d := damaged.AnyBlob()
		bytes := slices.Clone(damaged.Blobs[d])
		bytes[0] ^= 1
		c.Must(os.WriteFile(filepath.Join(path, "blobs/sha256", d.Encoded()), bytes, 0o600))
		c.Must(client.DeleteRepository.Run(t.Context(), admin, client.RepositoryName{Repository: "app"}))

		r, err := saved.RestoreRepositories(t.Context(), p, "app", "", admin, noProgress)
		if err != nil || r.Tags != 1 || len(r.Lost) != 2 {
			t.Errorf("restore from a damaged backup = %+v, %v, want 1 tag and 2 lost images", r, err)
		}
		c.Must(c.Nodes[0].Pull(whole))
	})
}

// An index that lists a deleted signature can't be pushed again, so a restore skips it and restores the other images.
func TestRestoreLeavesOutWhatCannotBePushed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		first, last := harness.NewImage("a", "1", 1000), harness.NewImage("b", "1", 1000)
		c.Must(c.Nodes[0].Push(first))
		c.Must(c.Nodes[0].Push(last))

		config := image.Describe("application/example", first.Blobs[first.AnyBlob()])
		signature := putManifest(c, "a", "", image.Manifest{Config: config, Subject: &config}.Build())
		putManifest(c, "a", "index", image.Index{Manifests: image.Descriptors(signature)}.Build())
		_, _, err := c.Nodes[0].Want(http.StatusAccepted, "DELETE", "/v2/a/manifests/"+signature.Digest.String(), nil)
		c.Must(err)

		saved, p := backUpToDir(c, t.TempDir())
		admin := c.Nodes[0].Control()
		for _, name := range []string{"a", "b"} {
			c.Must(client.DeleteRepository.Run(t.Context(), admin, client.RepositoryName{Repository: name}))
		}

		r, err := saved.RestoreRepositories(t.Context(), p, "**", "", admin, noProgress)
		if err != nil || r.Tags != 2 || !slices.Equal(r.Lost, []string{"a:index"}) {
			t.Errorf("RestoreRepositories = %+v, %v, want 2 tags, and only a:index lost", r, err)
		}
		c.Whole(first, last)
	})
}

// Restoring a repository repairs an image whose layers all nodes have lost.
func TestRestoreRepairsAnImageWithLostLayers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		img := harness.NewImage("team/app", "1", 1000, 2000)
		c.Must(c.Nodes[0].Push(img))
		saved, p := backUpToDir(c, t.TempDir())
		for d := range img.Blobs {
			c.Must(os.Remove(c.Nodes[0].BlobPath(d)))
		}
		r, err := saved.RestoreRepositories(t.Context(), p, "team/app", "", c.Nodes[0].Control(), noProgress)
		if err != nil || r.SentBlobs != 3 {
			t.Errorf("restore of an image with lost layers = %+v, %v, want 3 blobs sent", r, err)
		}
		c.Must(c.Nodes[0].Pull(img))
	})
}

// A restore obeys the cluster's permissions and quotas. It needs permissions only for the target repository.
func TestRepositoryRestoreObeysPermissionsAndQuotas(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		img := harness.NewImage("team/app", "1", 50_000)
		c.Must(c.Nodes[0].Push(img))

		admin := c.Nodes[0].Control()
		_, err := client.AddUser.Do(t.Context(), admin, client.UserRequest{Name: "root", Password: "root's password"})
		c.Must(err)
		robot, err := client.AddRobot.Do(t.Context(), admin, client.RobotRequest{
			Name: "ci", Grants: []client.Grant{{Right: "push", Pattern: "restored/**"}},
		})
		c.Must(err)

		saved, p := backUpToDir(c, t.TempDir())
		ci := client.New(client.Options{
			Server: c.Nodes[0].URL(), Login: client.Login{Robot: "ci", Token: robot.Secret}, Dial: c.DialContext,
		})

		if _, err := saved.RestoreRepositories(t.Context(), p, "team/app", "", ci, noProgress); err == nil {
			t.Error("a restore succeeded without the push permission, want an error")
		}

		r, err := saved.RestoreRepositories(t.Context(), p, "team/app", "restored/app", ci, noProgress)
		if err != nil || r.SentBlobs != 2 {
			t.Errorf("restore with the push permission = %+v, %v, want 2 blobs sent", r, err)
		}

		c.Must(client.SetPolicy.Run(t.Context(), admin, client.Policy{Pattern: "small/**", Quota: 1000}))
		_, err = saved.RestoreRepositories(t.Context(), p, "team/app", "small/app", admin, noProgress)
		if err == nil || !strings.Contains(err.Error(), "quota") {
			t.Errorf("restore beyond the quota = %v, want a quota error", err)
		}
	})
}

func TestRestoreKeepsSparseIndexesAndUntaggedImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		admin := c.Nodes[0].Control()
		img := harness.NewImage("app", "1", 100)
		c.Must(c.Nodes[0].Push(img))
		present, absent := image.NewBlob(oci.TypeOCIManifest, img.Manifest), image.NewBlob(oci.TypeOCIManifest, []byte("{}"))

		push := func(tag string, entries ...image.Blob) image.Blob {
			index := image.Index{Manifests: image.Descriptors(entries...)}.Build()
			c.Must(admin.PushManifest(t.Context(), "app", model.ManifestPush{
				MediaType: index.MediaType, Digest: index.Digest, Body: index.Body, Tag: tag, Sparse: true, Keep: tag == "",
			}))
			return index
		}
		push("sparse", absent, present)
		c.Must(client.SetPolicy.Run(t.Context(), admin, client.Policy{Pattern: "app", SparseIndexes: true}))
		push("empty", absent)
		pinned := push("", present)
		saved, p := backUpToDir(c, t.TempDir())

		verified, err := saved.Verify(t.Context())
		if err != nil || len(verified.Faults) > 0 || !slices.Equal(verified.Incomplete, []string{"app:empty"}) {
			t.Errorf("Verify = %+v, %v, want no faults, and only app:empty incomplete", verified, err)
		}

		r, err := saved.RestoreRepositories(t.Context(), p, "app", "new", admin, noProgress)
		if err != nil || r.Tags != 2 || len(r.Notes) != 1 || !slices.Equal(r.Lost, []string{"app:empty"}) {
			t.Errorf("RestoreRepositories = %+v, %v, want 2 tags, one note, and only app:empty lost", r, err)
		}

		c.Eventually("the untagged image is kept", func() bool {
			kept, err := c.Nodes[0].State().IsKept("new", pinned.Digest)
			return kept && err == nil
		})
	})
}

func TestRestoreOfACacheNotesImagesWithoutLayers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		admin := c.Nodes[0].Control()

		var hub upstream.Registry
		listener, err := c.Net.Of("hub").Listen(c.Net.Address())
		c.Must(err)
		server := &http.Server{Handler: &hub}
		go func() { _ = server.Serve(listener) }()
		t.Cleanup(func() { _ = server.Close() })

		c.Must(client.AddUpstream.Run(t.Context(), admin, client.UpstreamRequest{
			Name: "http://" + listener.Addr().String(), Settings: client.UpstreamSettings{"as": "hub"},
		}))

		cached, uncached := harness.NewImage("hub/app", "1", 100), harness.NewImage("hub/app", "", 100)
		hub.Put("app", cached.Tag, cached.Manifest, cached.Blobs)
		hub.Put("app", "", uncached.Manifest, nil)
		c.Eventually("the tag is cached", func() bool { return c.Nodes[0].Pull(cached) == nil })
		_, _, err = c.Nodes[0].Want(http.StatusOK, "GET", "/v2/hub/app/manifests/"+uncached.Digest.String(), nil)
		c.Must(err)

		saved, p := backUpToDir(c, t.TempDir())
		r, err := saved.RestoreRepositories(t.Context(), p, "hub/app", "new", admin, noProgress)
		isNoted := strings.Contains(fmt.Sprint(r.Notes), uncached.Digest.String())
		if err != nil || r.Tags != 1 || r.Failed > 0 || !isNoted {
			t.Errorf("restore of a mirrored repository = %+v, %v, want 1 tag, no failures, and a note on the uncached image",
				r, err)
		}
	})
}

func TestRetentionSparesTagsFromABackup(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		admin := c.Nodes[0].Control()
		old, newer := harness.NewImage("team/app", "1", 1000), harness.NewImage("team/app", "2", 1000)
		c.Must(c.Nodes[0].Push(old))
		c.Must(c.Nodes[0].Push(newer))
		saved, p := backUpToDir(c, t.TempDir())

		_, err := client.SetPolicy.Do(t.Context(), admin, client.Policy{Pattern: "team/**", KeepLast: 1})
		c.Must(err)
		expectDeleted := func(want int) {
			t.Helper()
			result, err := c.Nodes[0].Images().ApplyRetention(t.Context(), images.Step{})
			if result.Deleted != want || err != nil {
				t.Fatalf("retention deleted %d tags (%v), want %d", result.Deleted, err, want)
			}
		}
		expectDeleted(1)

		for _, newName := range []string{"", "team/copy"} {
			_, err = saved.RestoreRepositories(t.Context(), p, "team/app", newName, admin, noProgress)
			c.Must(err)
			expectDeleted(0)
		}
		c.Whole(old, newer)
	})
}
