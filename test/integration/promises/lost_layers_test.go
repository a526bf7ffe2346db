package promises

import (
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/images"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

// deleteReplicas deletes a blob's file on the given nodes, once each of them has it.
func deleteReplicas(c *harness.Cluster, d digest.Digest, nodes ...*harness.Node) {
	for _, x := range nodes {
		c.Eventually(x.Name+" holds the blob", func() bool { return x.Holds(d) })
	}

	c.Quiesce()
	for _, x := range nodes {
		c.Must(os.Remove(x.BlobPath(d)))
	}
}

// wantRepairAdvice checks that a refusal names the lost blob, and a command that uploads it.
func wantRepairAdvice(t *testing.T, what string, err error, lost digest.Digest) {
	t.Helper()

	if err == nil || !strings.Contains(err.Error(), lost.String()) || !strings.Contains(err.Error(), "skopeo copy --all") {
		t.Errorf("%s = %v, want a refusal that names the blob %s, and says how to upload it", what, err, lost)
	}
}

func TestIndexIsRefusedIfALayerOfAPlatformWasLost(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x, img := c.Nodes[0], harness.NewMultiPlatformImage("team/app", "1", 1000)
		c.Must(x.Push(img))
		c.Must(client.SetPolicy.Run(t.Context(), x.Control(), client.Policy{Pattern: img.Repo, SparseIndexes: true}))

		lost := img.AnyBlob()
		deleteReplicas(c, lost, x)

		stored := image.Describe(v1.MediaTypeImageIndex, img.Manifest)
		absent := image.Describe(v1.MediaTypeImageManifest, []byte("absent"))
		indexes := map[string][]byte{
			img.Tag:   img.Manifest,
			"release": img.Manifest,
			"nested":  image.Index{Manifests: []v1.Descriptor{stored}}.Build().Body,
			"sparse":  image.Index{Manifests: []v1.Descriptor{absent, stored}}.Build().Body,
		}
		for tag, index := range indexes {
			wantRepairAdvice(t, "the push of the tag "+tag, x.PutManifest(img.Repo, tag, v1.MediaTypeImageIndex, index), lost)
		}

		c.Must(x.PushBlob(img.Repo, lost, img.Blobs[lost]))
		for tag, index := range indexes {
			c.Must(x.PutManifest(img.Repo, tag, v1.MediaTypeImageIndex, index))
		}
	})
}

func TestIndexWaitsForTheReplicasOfItsPlatforms(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		img := harness.NewMultiPlatformImage("team/app", "1", 1000)
		c.Must(c.Nodes[0].Push(img))

		rare := img.AnyBlob()
		deleteReplicas(c, rare, c.Nodes[1:]...)

		c.Must(c.Nodes[1].PutManifest(img.Repo, "release", v1.MediaTypeImageIndex, img.Manifest))
		if !c.Nodes[1].Holds(rare) && !c.Nodes[2].Holds(rare) {
			t.Error("the index was acknowledged with one replica of a blob, want a write quorum")
		}

		// Let the remaining node find its deleted file too, before the harness checks the replicas.
		c.Must(client.StartScrub.Run(t.Context(), c.Nodes[0].Control(), client.ScrubRequest{}))
	})
}

// The node that took the platforms has just counted their replicas. Any other node needs one more round trip. The times
// are on the fake clock, so they count round trips.
func TestIndexReusesTheConfirmationsOfItsPlatforms(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		const roundTrip = 50 * time.Millisecond

		c := harness.StartConfigured(t, 3, harness.Calm)
		leader := c.Leader()
		c.Net.RoundTrip("n1", "n2", roundTrip)
		c.Net.RoundTrip("n1", "n3", roundTrip)
		c.Net.RoundTrip("n2", "n3", roundTrip)

		roundTrips := func(tag string, index []byte) int {
			time.Sleep(5 * time.Second)
			began := time.Now()
			c.Must(leader.PutManifest("team/app", tag, v1.MediaTypeImageIndex, index))
			return int(time.Since(began).Round(roundTrip) / roundTrip)
		}

		local := harness.NewMultiPlatformImage("team/app", "1", 1000, 2000)
		remote := harness.NewMultiPlatformImage("team/app", "2", 1000, 2000)
		c.Must(leader.Push(local))
		c.Must(c.Follower().Push(remote))

		withoutLayers := roundTrips("empty", image.Index{Manifests: []v1.Descriptor{}}.Build().Body)
		if got := roundTrips("local", local.Manifest); got > withoutLayers {
			t.Errorf("an index of this node's platforms takes %d round trips, want %d", got, withoutLayers)
		}
		if got := roundTrips("remote", remote.Manifest); got > withoutLayers+1 {
			t.Errorf("an index of another node's platforms takes %d round trips, want %d", got, withoutLayers+1)
		}
	})
}

func TestIndexIsRefusedIfItsManifestsAreTooLargeToCheck(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]

		var entries []v1.Descriptor
		for _, letter := range []string{"a", "b", "c", "d", "e"} {
			large := image.Index{Manifests: []v1.Descriptor{}, Annotations: image.Note(strings.Repeat(letter, 7<<19))}.Build()
			c.Must(x.PutManifest("team/app", letter, large.MediaType, large.Body))
			entries = append(entries, large.Descriptor)
		}

		// A manifest that is listed twice counts once.
		repeated := image.Index{Manifests: append(entries[:4:4], entries[0])}.Build()
		c.Must(x.PutManifest("team/app", "repeated", repeated.MediaType, repeated.Body))

		all := image.Index{Manifests: entries}.Build()
		err := x.PutManifest("team/app", "all", all.MediaType, all.Body)
		if err == nil || !strings.Contains(err.Error(), "split the index") {
			t.Errorf("the push of an index with 17 MiB of manifests = %v, want a refusal", err)
		}

		// Version 0.6.0 has accepted such indexes, so backups and the trash can hold them.
		_, _, err = x.Want(http.StatusCreated, http.MethodPut, "/v2/team/app/manifests/all", all.Body,
			"Content-Type", all.MediaType, model.HeaderCopy, "true")
		c.Must(err)

		change := images.TagChange{Repo: "team/app", Digest: all.Digest, Tags: []oci.Tag{"again"}}
		_, err = x.Images().Repositories.SetTags(t.Context(), propose.Internal("a test"), change)
		c.Must(err)
	})
}

func TestNoTagIsSetOrRestoredForAnImageWithALostLayer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x, img := c.Nodes[0], harness.NewMultiPlatformImage("team/app", "1", 1000)
		c.Must(x.Push(img))

		lost := img.AnyBlob()
		deleteReplicas(c, lost, x)

		setTags := func(tags ...string) error {
			request := client.SetTagsRequest{Repository: img.Repo, Digest: img.Digest.String(), Tags: tags}
			return client.SetTags.Run(t.Context(), x.Control(), request)
		}
		wantRepairAdvice(t, "tagging the image", setTags("release"), lost)

		_, _, err := x.Want(http.StatusAccepted, http.MethodDelete, "/v2/team/app/manifests/"+img.Digest.String(), nil)
		c.Must(err)
		wantRepairAdvice(t, "tagging the deleted image", setTags("release"), lost)

		// Without a tag, the image may leave the trash, so that it doesn't expire before its repair.
		c.Must(setTags())

		restore := client.RestoreTagsRequest{
			Repository: img.Repo, Tags: []client.TagAt{{Tag: img.Tag, Digest: img.Digest.String()}},
		}
		wantRepairAdvice(t, "restoring the tag", client.RestoreTags.Run(t.Context(), x.Control(), restore), lost)

		c.Must(x.PushBlob(img.Repo, lost, img.Blobs[lost]))
		c.Must(client.RestoreTags.Run(t.Context(), x.Control(), restore))
		c.Must(x.Pull(img))
	})
}

// A rollback is most urgent during an incident, so it must not need more than a pull does.
func TestTagCanBeSetWithoutAWriteQuorumOfReplicas(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--write-quorum=3", "", "", "")
		img := harness.NewMultiPlatformImage("team/app", "1", 1000)
		c.Must(c.Nodes[0].Push(img))
		c.Nodes[2].Stop()

		request := client.SetTagsRequest{Repository: img.Repo, Digest: img.Digest.String(), Tags: []string{"release"}}
		c.Must(client.SetTags.Run(t.Context(), c.Nodes[0].Control(), request))
		c.Nodes[2].Start()
	})
}
