package images_test

import (
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/test/kit/apitest"
)

// collect runs an immediate garbage collection of prod/app, and returns its warnings.
func (f signing) collect(onlyTrash bool) string {
	f.Helper()

	request := client.CollectRequest{Repository: "prod/app", Trash: onlyTrash}
	response := f.Want(f.Admin(client.Collect.Path+"?repository=prod/app", request), 200, "")
	return strings.Join(response.Header.Values("Warning"), "\n")
}

func (f signing) delete(reference string) {
	f.Helper()
	f.Want(f.Do("DELETE", prodManifests+reference, nil, f.As("ci")), 202, "")
}

// wantLayers checks whether the repository still has the layers of an image.
func (f signing) wantLayers(name string, layer digest.Digest, want bool) {
	f.Helper()
	if _, err := f.Nodes[0].State.Blob("prod/app", layer); (err == nil) != want {
		f.Errorf("the layer of %s is stored = %t, want %t", name, err == nil, want)
	}
}

// pushWithLayer pushes an image, and returns its digest and that of its layer.
func (f signing) pushWithLayer(tag string) (manifest, layer digest.Digest) {
	f.Helper()

	artifact := apitest.Runnable(tag)
	return f.push(artifact), artifact.Manifest.Layers[0].Digest
}

// withRelease runs a test against a repository whose tag v1 borrows its signature from a build with a deleted tag.
func withRelease(t *testing.T, test func(f signing, signed build)) {
	withSigner(t, 1, func(f signing) {
		f.setPolicy(client.Policy{KeepUntagged: "1h"})

		platform := f.push(apitest.Runnable(""))
		signed := f.signedRebuild("build-1", platform)
		f.tag("v1", platform)
		f.delete("build-1")

		test(f, signed)
		f.pull("v1", 200)
	})
}

func TestImmediateCollectionFreesTheOtherImagesBesideARelease(t *testing.T) {
	for name, onlyTrash := range map[string]bool{"storage gc --now": false, "trash empty": true} {
		t.Run(name, func(t *testing.T) {
			withRelease(t, func(f signing, _ build) {
				_, previous := f.pushWithLayer("pr-1")
				_, byTag := f.pushWithLayer("pr-1")
				deleted, byDigest := f.pushWithLayer("")
				platform, ofPlatform := f.pushWithLayer("")
				f.signedRebuild("pr-2", platform)
				for _, reference := range []string{"pr-1", "pr-2", deleted.String()} {
					f.delete(reference)
				}

				_, tagged := f.pushWithLayer("latest")
				upload := digest.FromString("half of a push")
				f.Want(f.Do("POST", "/v2/prod/app/blobs/uploads/?digest="+upload.String(), []byte("half of a push"), f.As("ci")),
					201, "")

				f.collect(onlyTrash)

				if left, _, err := f.Nodes[0].State.Trash("prod/app", "", 10); err != nil || len(left) > 0 {
					f.Errorf("the trash has %+v, %v, want nothing", left, err)
				}

				f.wantLayers("an image that was deleted by tag", byTag, false)
				f.wantLayers("an image that was deleted by digest", byDigest, false)
				f.wantLayers("a deleted build", ofPlatform, false)
				f.wantLayers("a tagged image", tagged, true)
				f.wantLayers("a replaced image", previous, onlyTrash)
				f.wantLayers("an unfinished push", upload, onlyTrash)
			})
		})
	}
}

func TestImmediateCollectionKeepsWhatLeadsToANeededImage(t *testing.T) {
	withRelease(t, func(f signing, signed build) {
		outer := f.pushIndex("", "", f.pushIndex("", "", signed.index))
		f.delete(outer.String())

		running, ofRunning := f.pushWithLayer("")
		f.delete(f.pushIndex("", "", running).String())

		subject := f.push(apitest.Runnable(""))
		attached := f.push(apitest.Runnable("").AttachedTo(subject))
		reportInUse(f, f.Nodes[0], "prod/app@"+running.String(), "prod/app@"+attached.String())

		_, unused := f.pushWithLayer("")

		for _, onlyTrash := range []bool{true, false} {
			warnings := f.collect(onlyTrash)
			if want := running.String() + ", because it is in use in"; !strings.Contains(warnings, want) {
				f.Errorf("the collection warns %q, want %q", warnings, want)
			}
		}

		f.wantLayers("a running platform of a deleted index", ofRunning, true)
		f.wantStored("a running image with a subject", attached, true)
		f.wantLayers("an unused image", unused, false)
	})
}

// isSweep reports whether a command is a batch of a sweep that spares something.
func isSweep(cmd fsm.Command) bool {
	_, ok := fsm.Unwrap(cmd).(fsm.SweepExcept)
	return ok
}

func TestImmediateCollectionKeepsAnImageThatIsTaggedJustBeforeItsSweep(t *testing.T) {
	withRelease(t, func(f signing, _ build) {
		promoted := f.push(apitest.Runnable(""))

		// This log lets the push slip in after every check, so that only the state machine can notice it.
		node := f.Nodes[0]
		log := leaderLog{node.Log, func(cmd fsm.Command) error {
			if isSweep(cmd) {
				f.tag("promoted", promoted)
			}
			return nil
		}}

		f.collectInSteps(log, images.CollectUnreferenced)
		f.Must(node.State.ResolveTag("prod/app", "promoted"))
	})
}

func TestImmediateCollectionKeepsAnImageThatComesIntoUseBetweenTwoBatches(t *testing.T) {
	withRelease(t, func(f signing, _ build) {
		running, unused := f.push(apitest.Runnable("")), f.push(apitest.Runnable(""))
		f.delete(f.pushIndex("", "", running).String())
		f.delete(f.pushIndex("", "", unused).String())

		// The first batch removes the indexes, and the second would remove their platforms.
		node := f.Nodes[0]
		log := leaderLog{node.Log, func(cmd fsm.Command) error {
			if isSweep(cmd) {
				reportInUse(f, node, "prod/app@"+running.String())
			}
			return nil
		}}

		all := images.New(images.Config{State: node.State.State, Blobs: node.Blobs(), Log: log})
		caller := propose.Internal("a test")
		f.Must(all.Repositories.Collect(f.Context(), caller, "prod/app", images.CollectUnreferenced, images.Step{}))

		f.wantStored("the unused image", unused, false)
		f.wantStored("the image that has come into use", running, true)
	})
}

// A replaced release keeps the build from which it borrows its signature, for as long as the rule keeps the release.
func TestKeptReleaseStaysSigned(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		f.setPolicy(client.Policy{Undo: "1h"})

		release := f.push(apitest.Runnable(""))
		signed, unsigned := f.signedRebuild("build-1", release), f.rebuild("build-2", release)
		f.tag("v1", release)
		f.push(apitest.Runnable("v1"))
		f.delete("build-1")
		f.delete("build-2")

		f.cleanUpFor(30 * time.Hour)
		f.collect(true)
		f.collect(false)
		f.wantStored("an unsigned build", unsigned.index, false)
		f.pull(release, 200)

		f.collectInSteps(f.Nodes[0].Log, images.CollectUntagged)
		f.wantStored("the signed build after a collection of untagged images", signed.index, false)
		f.wantStored("the release after a collection of untagged images", release, false)
	})
}

func TestCollectionOfUntaggedImagesSparesThoseThatAreNeeded(t *testing.T) {
	withRelease(t, func(f signing, signed build) {
		f.setPolicy(client.Policy{KeepUntagged: "forever", Undo: "1h"})

		replaced, layer := f.pushWithLayer("latest")
		running := f.push(apitest.Runnable("latest"))
		f.push(apitest.Runnable("latest"))

		f.cleanUpFor(4 * time.Hour)
		reportInUse(f, f.Nodes[0], "prod/app@"+running.String())

		f.collect(false)
		f.wantStored("a replaced image after an ordinary collection", replaced, true)

		f.collectInSteps(f.Nodes[0].Log, images.CollectUntagged)
		f.wantLayers("a replaced image", layer, false)
		f.wantStored("a replaced image in use", running, true)
		f.wantStored("the build of a release", signed.index, true)
	})
}

func TestCleanupAppliesAShortenedRuleToAllButTheImagesInUse(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		f.setPolicy(client.Policy{Undo: "1h"})

		replaced, running := f.push(apitest.Runnable("latest")), f.push(apitest.Runnable("latest"))
		f.push(apitest.Runnable("latest"))

		f.cleanUpFor(30 * time.Hour)
		f.wantStored("a replaced image under the default rule", replaced, true)

		reportInUse(f, f.Nodes[0], "prod/app@"+running.String())
		f.setPolicy(client.Policy{KeepUntagged: "5h"})

		f.cleanUpFor(27 * time.Hour)
		f.wantStored("a replaced image a day after the rule was shortened", replaced, false)
		f.wantStored("a replaced image in use", running, true)
	})
}

// collectInSteps runs an immediate garbage collection of all repositories in the shortest steps.
func (f signing) collectInSteps(log propose.Log, scope images.Scope) {
	f.Helper()

	node := f.Nodes[0]
	all := images.New(images.Config{State: node.State.State, Blobs: node.Blobs(), Log: log})

	const maxSteps = 100
	step := images.Step{Until: time.Now().Add(-time.Second)}

	for range maxSteps {
		collected, err := all.Repositories.Collect(f.Context(), propose.Internal("a test"), "", scope, step)
		f.Must(nil, err)

		if step.Resume = collected.Resume; step.Resume == "" {
			return
		}
	}

	f.Fatalf("the collection hasn't ended after %d steps", maxSteps)
}
