package images_test

import (
	"slices"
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
		f.Propose(fsm.Finalize{To: fsm.Level})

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

				// A later run would take the previous image of a tag that stayed in the trash for a deleted one.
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

func TestImmediateCollectionKeepsAnImageThatIsTaggedJustBeforeItsPurge(t *testing.T) {
	withRelease(t, func(f signing, _ build) {
		promoted := f.push(apitest.Runnable(""))

		// This log lets the push slip in after every check, so that only the state machine can notice it.
		node := f.Nodes[0]
		log := leaderLog{node.Log, func(cmd fsm.Command) error {
			if _, isPurge := fsm.Unwrap(cmd).(fsm.Purge); isPurge {
				f.tag("promoted", promoted)
			}
			return nil
		}}

		f.collectInSteps(log)
		f.Must(node.State.ResolveTag("prod/app", "promoted"))
	})
}

func TestImmediateCollectionKeepsAnImageThatComesIntoUseBetweenTwoPurges(t *testing.T) {
	withRelease(t, func(f signing, _ build) {
		untagged := []digest.Digest{f.push(apitest.Runnable("")), f.push(apitest.Runnable(""))}
		slices.Sort(untagged)

		node := f.Nodes[0]
		log := leaderLog{node.Log, func(cmd fsm.Command) error {
			if _, isPurge := fsm.Unwrap(cmd).(fsm.Purge); isPurge {
				reportInUse(f, node, "prod/app@"+untagged[1].String())
			}
			return nil
		}}

		all := images.New(images.Config{State: node.State.State, Blobs: node.Blobs(), Log: log})
		f.Must(all.Repositories.Collect(f.Context(), propose.Internal("a test"), "prod/app", false, images.Step{}))

		f.wantStored("the first image", untagged[0], false)
		f.wantStored("the image that has come into use", untagged[1], true)
	})
}

func TestImmediateCollectionBesideAReleaseResumes(t *testing.T) {
	withRelease(t, func(f signing, _ build) {
		var layers []digest.Digest
		for range 3 {
			_, layer := f.pushWithLayer("")
			layers = append(layers, layer)
		}

		if steps := f.collectInSteps(f.Nodes[0].Log); steps <= len(layers) {
			f.Errorf("the collection took %d steps, want one for each of %d images, and more", steps, len(layers))
		}
		for _, layer := range layers {
			f.wantLayers("an untagged image", layer, false)
		}
	})
}

// collectInSteps runs an immediate garbage collection of all repositories in the shortest steps, and counts them.
func (f signing) collectInSteps(log propose.Log) (steps int) {
	f.Helper()

	node := f.Nodes[0]
	all := images.New(images.Config{State: node.State.State, Blobs: node.Blobs(), Log: log})

	for step := (images.Step{Until: time.Now().Add(-time.Second)}); steps < 100; {
		collected, err := all.Repositories.Collect(f.Context(), propose.Internal("a test"), "", false, step)
		f.Must(nil, err)

		steps++
		if step.Resume = collected.Resume; step.Resume == "" {
			return steps
		}
	}

	f.Fatalf("the collection hasn't ended after %d steps", steps)
	return steps
}
