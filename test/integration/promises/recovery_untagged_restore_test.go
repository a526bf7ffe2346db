package promises

import (
	"archive/zip"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api/backup"
	"pier/api/client"
	"pier/cmd/pier/repair"
	"pier/fsm"
	"pier/images/transfer"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/image"
)

// untaggedContent is what the repository app holds after pushUntagged.
type untaggedContent struct {
	// Kept holds the images that the keep-untagged rule keeps, and their attachments.
	Kept []harness.Image
	// Expiring names the manifests that only await the end of their undo period.
	Expiring map[string]digest.Digest
	// FormerTags holds the last tags of the replaced images.
	FormerTags map[digest.Digest]oci.Tag
}

// pushUntagged fills the repository app with untagged manifests of every kind.
func pushUntagged(c *harness.Cluster) untaggedContent {
	push := func(img harness.Image) harness.Image {
		c.Must(c.Nodes[0].Push(img))
		return img
	}
	remove := func(reference string) {
		_, _, err := c.Nodes[0].Want(http.StatusAccepted, "DELETE", "/v2/app/manifests/"+reference, nil)
		c.Must(err)
	}

	replaced := push(harness.NewMultiPlatformImage("app", "latest", 100, 100))
	signatureTag := strings.Replace(replaced.Digest.String(), ":", "-", 1) + ".sig"
	oldSignature := push(harness.NewImage("app", signatureTag, 100))
	signature := push(harness.NewImage("app", signatureTag, 100))
	push(harness.NewImage("app", "latest", 100))

	byDigest := harness.NewImage("app", "", 100)
	byDigest.Tag = byDigest.Digest.String()
	push(byDigest)
	report := push(harness.NewReport(byDigest))

	// This image has lost a tag of its own, and is also the platform of a tagged index.
	listed := push(harness.NewImage("app", "amd64", 100))
	platform := image.NewBlob(oci.TypeOCIManifest, listed.Manifest)
	putManifest(c, "app", "all", image.Index{Manifests: image.Descriptors(platform)}.Build())
	push(harness.NewImage("app", "amd64", 100))

	content := untaggedContent{
		Kept:       []harness.Image{replaced, report, signature, byDigest, listed},
		Expiring:   map[string]digest.Digest{"the replaced signature": oldSignature.Digest},
		FormerTags: map[digest.Digest]oci.Tag{replaced.Digest: "latest", listed.Digest: "amd64"},
	}

	deletedByTag := push(harness.NewMultiPlatformImage("app", "by-tag", 100))
	remove("by-tag")
	content.Expiring["the image of the deleted tag"] = deletedByTag.Digest

	deletedByDigest := push(harness.NewMultiPlatformImage("app", "by-digest", 100))
	remove(deletedByDigest.Digest.String())

	for _, img := range []harness.Image{deletedByTag, deletedByDigest} {
		for d := range img.Platforms {
			content.Expiring["the platform of "+img.Tag] = d
		}
	}
	return content
}

// collectNow skips the undo period of everything that only that period keeps.
func collectNow(c *harness.Cluster) {
	c.Must(client.Collect.Run(c.T.Context(), c.Nodes[0].Control(), client.CollectRequest{}))
}

// check verifies that a restored repository keeps the right images, and only because of its keep-untagged rule.
func (content untaggedContent) check(c *harness.Cluster, repo string) {
	c.T.Helper()
	x := c.Nodes[0]

	collectNow(c)
	for _, img := range content.Kept {
		img.Repo = repo
		c.Must(x.PullDigests(img))
	}

	for name, d := range content.Expiring {
		if _, err := x.State().StatManifest(oci.Repo(repo), d); err == nil {
			c.T.Errorf("%s has survived a garbage collection, want it removed", name)
		}
	}

	for d, want := range content.FormerTags {
		if got, err := x.State().StatUntagged(oci.Repo(repo), d); got.FormerTag != want || !got.IsCovered {
			c.T.Errorf("the replaced image = %+v, %v, want it covered by the rule with the former tag %s", got, err, want)
		}
	}

	c.Must(client.SetPolicy.Run(c.T.Context(), x.Control(), client.Policy{Pattern: repo, KeepUntagged: "1h"}))
	collectNow(c)
	if _, err := x.State().StatManifest(oci.Repo(repo), content.Kept[0].Digest); err == nil {
		c.T.Error("the replaced image has survived a rule of 1h, want it removed")
	}
}

func TestRestoredRepositoryKeepsOnlyWhatTheRuleKept(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		source := harness.Start(t, 1)
		content := pushUntagged(source)
		saved, point := backUpToDir(source, t.TempDir())

		content.checkRestoredFrom(harness.Start(t, 1), saved, point)
	})
}

// A state of level 4 has no records of its untagged images, so the restore must infer them. The recorded backup holds
// the images of pushUntagged, and its result as JSON.
func TestRestoredRepositoryOfLevel4KeepsOnlyWhatTheRuleWouldKeep(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		dir := unzip(t, "testdata/level-4-untagged.zip")
		c := harness.Start(t, 1)

		var content untaggedContent
		encoded, err := os.ReadFile(filepath.Join(dir, "content.json"))
		c.Must(errors.Join(err, json.Unmarshal(encoded, &content)))

		saved := openBackupTarget(c, filepath.Join(dir, "backup"), backup.Options{})
		points, err := saved.Points(t.Context())
		c.Must(err)

		content.checkRestoredFrom(c, saved, points[0])
	})
}

// unzip extracts an archive to a new temporary directory, and returns that directory.
func unzip(t *testing.T, path string) string {
	t.Helper()

	archive, err := zip.OpenReader(path)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()

	dir := t.TempDir()
	if err := os.CopyFS(dir, archive); err != nil {
		t.Fatal(err)
	}
	return dir
}

// checkRestoredFrom restores the repository app under another name, and checks what it keeps.
func (content untaggedContent) checkRestoredFrom(c *harness.Cluster, saved *backup.Target, point backup.Point) {
	restored, err := saved.RestoreRepositories(c.T.Context(), point, "app", "new", c.Nodes[0].Control(), noProgress)
	if err != nil || restored.Tags != 4 || len(restored.Notes) > 0 {
		c.T.Fatalf("RestoreRepositories = %+v, %v, want 4 tags and no notes", restored, err)
	}

	content.check(c, "new")
}

// The copy of an index or of an attachment's tag must not take over an image that the source keeps for its own sake.
func TestCopiesKeepAnImageThatWasPushedByDigest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]

		var kept []digest.Digest
		push := func(img harness.Image) image.Blob {
			img.Tag = img.Digest.String()
			c.Must(x.Push(img))
			kept = append(kept, img.Digest)
			return image.NewBlob(oci.TypeOCIManifest, img.Manifest)
		}
		indexOf := func(platform image.Blob) image.Blob {
			return image.Index{Manifests: image.Descriptors(platform)}.Build()
		}
		deleteTag := func(repo oci.Repo, tag string) {
			_, _, err := x.Want(http.StatusAccepted, "DELETE", fmt.Sprintf("/v2/%s/manifests/%s", repo, tag), nil)
			c.Must(err)
		}

		rescued := harness.NewImage("app", "", 100)
		putManifest(c, "app", "deleted", indexOf(push(rescued)))
		deleteTag("app", "deleted")
		push(rescued)

		subject := harness.NewImage("app", "v1", 100)
		c.Must(x.Push(subject))
		listed, tagged := push(harness.NewImage("app", "", 100)), push(harness.NewImage("app", "", 100))

		attachment := "sha256-" + subject.Digest.Encoded()
		for suffix, m := range map[string]image.Blob{".att": indexOf(listed), ".sig": tagged} {
			put := fsm.PutManifest{Repo: "app", Digest: m.Digest, MediaType: m.MediaType, Body: m.Body}
			put.Tags = []oci.Tag{oci.Tag(attachment + suffix)}
			_, err := x.Log().Propose(t.Context(), fsm.Guarded{Access: fsm.AnyAccess, By: "another user", Command: put})
			c.Must(err)
		}

		saved, point := backUpToDir(c, t.TempDir())
		_, err := saved.RestoreRepositories(t.Context(), point, "app", "restored", x.Control(), noProgress)
		c.Must(err)

		source, err := transfer.Open(t.Context(), x.URL(), transfer.OpenOptions{Dial: c.DialContext})
		c.Must(err)
		defer func() { c.Must(source.Close()) }()

		importAs := func(name string) {
			options := transfer.Options{Patterns: []string{"app"}, As: name}
			_, err := transfer.Copy(t.Context(), source, x.Control(), options)
			c.Must(err)
		}
		importAs("forever")
		c.Must(client.SetPolicy.Run(t.Context(), x.Control(), client.Policy{Pattern: "app", KeepUntagged: "30d"}))
		importAs("limited")

		repos := []oci.Repo{"app", "restored", "forever", "limited"}
		for _, repo := range repos {
			deleteTag(repo, attachment+".att")
			deleteTag(repo, attachment+".sig")
		}
		collectNow(c)

		for _, repo := range repos {
			for i, d := range kept {
				if _, err := x.State().StatManifest(repo, d); err != nil {
					t.Errorf("image %d in %s after a garbage collection: %v, want it kept", i, repo, err)
				}
			}
		}
	})
}

func TestRestoredClusterKeepsUntaggedImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		content := pushUntagged(c)
		collectNow(c) // The kept images now have no leases.
		saved, point := backUpToDir(c, t.TempDir())

		c = harness.Start(t, 1)
		x := c.Nodes[0]
		x.Kill()
		x.Wipe()
		c.Must(repair.Restore(x.Dir, "", func(state string, blobs backup.Paths) error {
			_, err := saved.Restore(t.Context(), point, state, blobs, noProgress)
			return err
		}))
		x.Start()
		c.WaitReady()

		content.check(c, "app")
	})
}

func TestSnapshotOfTheBucketKeepsUntaggedImages(t *testing.T) {
	withColdImage(t, 1, func(_ *testing.T, s *site, _ harness.Image) {
		content := pushUntagged(s.Cluster)
		collectNow(s.Cluster)
		s.moveBlobsToBucket()
		s.takeSnapshot()
		s.kill()

		content.check(s.restore().Cluster, "app")
	})
}

func TestImportFromPierPinsOnlyWhatTheSourceKeepsForever(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]
		content := pushUntagged(c)
		replaced := content.Kept[0]

		source, err := transfer.Open(t.Context(), x.URL(), transfer.OpenOptions{Dial: c.DialContext})
		c.Must(err)
		defer func() { c.Must(source.Close()) }()

		importAs := func(name string, wantPinned bool) {
			options := transfer.Options{Patterns: []string{"app"}, As: name}
			if result, err := transfer.Copy(t.Context(), source, x.Control(), options); err != nil || result.Failed > 0 {
				t.Fatalf("the import as %s = %+v, %v, want no failures", name, result, err)
			}

			for d, tag := range content.FormerTags {
				if isPinned, err := x.State().IsKept(oci.Repo(name), d); isPinned != wantPinned {
					t.Errorf("the former %s:%s is pinned = %v, %v, want %v", name, tag, isPinned, err, wantPinned)
				}
			}
		}

		importAs("forever", true)
		c.Must(client.SetPolicy.Run(t.Context(), x.Control(), client.Policy{Pattern: "app", KeepUntagged: "30d"}))
		importAs("limited", false)

		// An image that arrives as a platform stays only as long as its index.
		content.FormerTags = map[digest.Digest]oci.Tag{replaced.Digest: "latest"}
		content.check(c, "limited")
	})
}
