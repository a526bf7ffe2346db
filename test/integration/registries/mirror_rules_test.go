package registries

import (
	"errors"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

func (s *site) purge(img harness.Image) {
	s.T.Helper()
	request := client.PurgeRequest{Repository: img.Repo, Digest: img.Digest.String()}
	s.Must(client.Purge.Run(s.T.Context(), s.Leader().Control(), request))
}

func TestImmutableTagKeepsTheImageOfItsFirstHEAD(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		s.setPolicy(client.Policy{Pattern: "hub/**", Immutable: []string{"v*"}})

		first := s.publish("app", "v1", 1000)
		_, _, err := s.Nodes[0].Want(http.StatusOK, http.MethodHead, tagPath(first), nil)
		s.Must(err)

		s.publish("app", "v1", 1000)
		waitForCacheExpiry()
		s.wantStale(first, "immutable")
	})
}

func TestDeletionDoesNotEndTheUpdateDelay(t *testing.T) {
	tier.Full(t)

	deleteTag := func(s *site) {
		s.Must(s.Leader().Images().Manifests.Delete(s.T.Context(), admin(), images.Reference{Repo: "hub/app", Tag: "1"}))
	}

	for name, remove := range map[string]func(*site){
		"tag":        deleteTag,
		"repository": func(s *site) { s.Must(s.Leader().Images().Repositories.Delete(s.T.Context(), admin(), "hub/app")) },
		"collected while the update waits": func(s *site) {
			s.get("/v2/hub/app/manifests/1", http.StatusOK, "")
			deleteTag(s)
			_, err := s.Leader().Images().Repositories.Collect(s.T.Context(), admin(), "",
				images.CollectUnreferenced, images.Step{})
			s.Must(err)
		},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			s := start(t, 1, delayed)
			good := s.publish("app", "1", 1000)
			s.Must(s.Nodes[0].Pull(good))
			hijacked := s.publish("app", "1", 1000)
			waitForCacheExpiry()

			remove(s)
			s.Must(s.Nodes[0].Pull(good))

			s.purge(good)
			s.get(tagPath(good), http.StatusForbidden, "the new image is delayed until")

			time.Sleep(delay)
			s.Must(s.Nodes[0].Pull(hijacked))
			if n := s.status().Waiting; n != 0 {
				t.Errorf("%d updates are still pending, want none", n)
			}
		})
	}
}

func TestPurgedImageIsNotFetchedAgainUntilUnblocked(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		index, platforms := s.publishIndex("app", "1", "amd64", "arm64")
		s.pullPlatforms(index, platforms[0])
		layer := largestLayer(platforms[0])
		s.purge(index)

		s.wantStatus(http.StatusForbidden, index, "1")
		for _, img := range append(platforms, index) {
			s.wantStatus(http.StatusForbidden, index, img.Digest.String())
		}
		s.get(blobPath(index, layer), http.StatusForbidden, "was purged")

		// Build another image that shares a layer with the purged image. The purge must not block this new image.
		fixed := editManifest(harness.NewImage("app", "2", 1000), func(m *v1.Manifest) {
			m.Layers = append(m.Layers, image.Describe(v1.MediaTypeImageLayer, platforms[0].Blobs[layer]))
		})
		fixed.Blobs[layer] = platforms[0].Blobs[layer]
		s.Must(s.Nodes[1].Pull(s.put(fixed)))

		s.setUpstream(func(u *mirror.Upstream) { u.Ahead = []string{"**"} })
		if last := s.sync(); last.Failed > 0 || s.hasWholeImage(index) {
			t.Errorf("the sync run = %+v, want it to skip the purged image without a failure", last)
		}

		unblock := client.BlockedImage{Repository: index.Repo, Digest: index.Digest.String()[:19]}
		s.Must(client.UnblockImage.Run(t.Context(), s.Nodes[2].Control(), unblock))
		s.pullPlatforms(index, platforms...)
	})
}

func TestRefusedPurgeBlocksNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		index, platforms := s.publishIndex("app", "1", "amd64", "arm64")
		s.pullPlatforms(index, platforms[0])

		// The block is the first change, and the client leaves before the refusal.
		ctx := apitest.LeaveAfter(t.Context(), 1)
		_, err := s.Leader().Images().Repositories.Purge(ctx, admin(), "hub/app", platforms[1].Digest)
		if !errors.Is(err, fsm.ErrManifestUnknown) {
			t.Fatalf("purging an image that isn't stored = %v, want ErrManifestUnknown", err)
		}
		s.pullPlatforms(index, platforms[1])
	})
}

func TestExcludedRepositoryIsNeitherServedNorChanged(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		node := s.Nodes[0]
		private := s.publish("private", "1", 1000)
		s.Must(node.Pull(private))

		// A partly cached image must not keep an administrator from narrowing the upstream's allow list.
		incomplete := s.publish("private", "2", 1000)
		s.get(tagPath(incomplete), http.StatusOK, "")
		s.setUpstream(func(u *mirror.Upstream) { u.Allow = []string{"library/*"} })

		for _, path := range []string{tagPath(private), blobPath(private, largestLayer(private)),
			"/v2/hub/private/tags/list"} {
			s.get(path, http.StatusNotFound, "--allow")
		}

		mount := "/v2/mine/blobs/uploads/?from=hub/private&mount=" + largestLayer(private).String()
		_, _, err := node.Want(http.StatusAccepted, http.MethodPost, mount, nil)
		s.Must(err)

		_, renameErr := node.Images().Repositories.Rename(t.Context(), admin(), "hub/private", "mine")
		pushErr := node.Push(harness.NewImage("hub/private", "1", 1000))
		removeErr := node.Mirror().Remove(t.Context(), admin(), hubName, false)
		for _, refusal := range []struct {
			action string
			err    error
			want   string
		}{
			{"rename", renameErr, "--allow"},
			{"push", pushErr, "is a read-only mirror"},
			{"remove the upstream", removeErr, "repositories that its allow list excludes"},
		} {
			if refusal.err == nil || !strings.Contains(refusal.err.Error(), refusal.want) {
				t.Errorf("%s: got %v, want an error with %q", refusal.action, refusal.err, refusal.want)
			}
		}

		s.setUpstream(func(u *mirror.Upstream) { u.Allow = nil })
		s.Must(node.Pull(private))
		s.Must(node.Pull(incomplete))
	})
}

// New upstream settings must take effect even if they are read during the change. The state announces a change before
// its commit ends, and a reader in that interval must not cache the old settings forever.
func TestSettingsChangeTakesEffectDespiteConcurrentReads(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		node := s.Nodes[0]

		for range 20 {
			before := node.State().AccessVersion()

			var reader sync.WaitGroup
			reader.Go(func() {
				// Spin until the state announces the change. The loop needs a limit, because the fake clock can't advance while it
				// spins.
				for i := 0; i < 100_000 && node.State().AccessVersion() == before; i++ {
					runtime.Gosched()
				}
				node.Mirror().Upstreams()
			})

			s.setUpstream(func(u *mirror.Upstream) { u.Fresh += time.Second })
			reader.Wait()
		}
	})
}

func TestExcludedRepositoryGetsNoNewNameThroughTheTrash(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		s.Must(s.Nodes[0].Pull(s.publish("private", "1", 1000)))
		s.setUpstream(func(u *mirror.Upstream) { u.Allow = []string{"library/*"} })

		repositories := s.Leader().Images().Repositories
		s.Must(repositories.Delete(t.Context(), admin(), "hub/private"))

		_, err := repositories.Restore(t.Context(), admin(), "hub/private", "mine")
		if _, isRefused := errors.AsType[*images.RequestError](err); !isRefused {
			t.Fatalf("restoring an excluded repository under another name = %v, want a RequestError", err)
		}

		s.setUpstream(func(u *mirror.Upstream) { u.Allow = nil })
		_, err = repositories.Restore(t.Context(), admin(), "hub/private", "mine")
		s.Must(err)
	})
}
