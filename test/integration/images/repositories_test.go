package images_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/image"
)

// Whatever a push accepts can be restored, tagged and renamed, however deep or wide its indexes are.
func TestEveryPushedImageCanBeRestored(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		// Build an index with more than 100 entries, because the state machine reports only 100 missing entries at a time
		// during a restore.
		manifests := []v1.Descriptor{r.PushPlatform("app", "amd64")}
		for i := range 101 {
			manifests = append(manifests, r.PushBuilt("app", "", image.Index{Annotations: image.Note(fmt.Sprint(i))}.Build()))
		}

		top := r.PushIndex("app", "", manifests...)
		manifests = append(manifests, top)
		for range 2 * inspect.MaxDepth {
			top = storeUnchecked(r.Fixture, indexOver(top, manifests[0]))
			manifests = append(manifests, top)
		}

		for _, manifest := range slices.Backward(manifests) {
			r.Must(nil, r.all.Manifests.Delete(ctx, r.caller, images.Reference{Repo: "app", Digest: manifest.Digest}))
		}

		r.Must(r.repos.SetTags(ctx, r.caller, images.TagChange{Repo: "app", Digest: top.Digest, Tags: []oci.Tag{"back"}}))
		r.Must(r.repos.Rename(ctx, r.caller, "app", "renamed"))
		r.Must(nil, r.repos.Delete(ctx, r.caller, "renamed"))
		r.Must(r.repos.Restore(ctx, r.caller, "renamed", "restored"))

		r.expectEqual(r.all.Catalog.Names("restored", top.Digest), "[back]")
		for _, manifest := range manifests {
			r.Must(r.all.Catalog.Lookup(images.Reference{Repo: "restored", Digest: manifest.Digest}))
		}
	})
}

func TestSetTagsRollsBackOnlyWithReplace(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		old := r.push("latest")
		current := r.push("latest")
		r.expectEqual(r.all.Catalog.Previous("app", current, []string{"latest"}), old)

		change := images.TagChange{Repo: "app", Digest: old, Tags: []oci.Tag{"latest", "1.2", "1.2.3"}}
		_, err := r.repos.SetTags(ctx, r.caller, change)
		r.expectEqual(err, fsm.ErrTagExists)

		change.Replace = true
		r.Must(r.repos.SetTags(ctx, r.caller, change))
		r.expectEqual(r.all.Catalog.Names("app", old), "[1.2.3 1.2 latest]")

		moves, err := r.all.Catalog.History("app", "latest", 10)
		r.Must(moves, err)
		r.expectEqual(len(moves), 3)
		r.expectEqual(moves[0].OtherTags, "[1.2 1.2.3]")

		change.Tags = make([]oci.Tag, images.MaxTags+1)
		_, err = r.repos.SetTags(ctx, r.caller, change)
		r.expectEqual(err, images.ErrTagLimit)
	})
}

func TestTrashIsListedInPages(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		for _, repo := range []string{"old", "secret"} {
			r.PushPlatform(repo, "amd64")
			r.Must(nil, r.repos.Delete(ctx, r.caller, oci.Repo(repo)))
		}
		for _, tag := range []string{"1", "2"} {
			r.push(tag)
			r.Must(r.repos.DeleteTags(ctx, r.caller, "app", []fsm.TagAt{{Tag: oci.Tag(tag)}}))
		}

		first, cursor, err := r.all.Catalog.Trash(ctx, r.viewer, images.TrashFilter{Repositories: "**"}, "", 2)
		r.Must(first, err)
		second, cursor, err := r.all.Catalog.Trash(ctx, r.viewer, images.TrashFilter{Repositories: "**"}, cursor, 2)
		r.Must(second, err)
		r.expectEqual(cursor, "")

		var names []string
		for _, item := range slices.Concat(first, second) {
			names = append(names, string(item.Repo)+":"+string(item.Tag))
		}
		r.expectEqual(names, "[old: app:1 app:2]")

		newest, _, err := r.all.Catalog.DeletedTags("app", 1)
		r.Must(newest, err)
		r.expectEqual(newest[0].Tag, "2")

		r.push("2")
		r.expectEqual(r.all.Catalog.IsTaken(images.Reference{Repo: "app", Tag: "2"}), true)
		r.expectEqual(r.all.Catalog.IsTaken(images.Reference{Repo: "old"}), false)
	})
}

func TestCollectSparesImagesInUse(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		expireUntagged(r.Fixture)
		replaced := r.push("latest")
		current := r.push("latest")

		days, err := r.all.Catalog.Reclaimable(ctx, r.viewer, "")
		r.Must(days, err)
		r.expectEqual(days[0].Largest, "app")

		skipped := reportInUse(r, r.Nodes[0], "app@"+replaced.String(), "secret:1")
		r.expectEqual(skipped, "[secret:1]")
		r.Must(r.repos.Collect(ctx, r.caller, "", images.CollectUnreferenced, images.Step{}))
		r.expectEqual(r.all.Inspector.Has("app", replaced), true)

		reportInUse(r, r.Nodes[0], "app:latest")
		r.Must(r.repos.Collect(ctx, r.caller, "", images.CollectUnreferenced, images.Step{}))
		r.expectEqual(r.all.Inspector.Has("app", replaced), false)
		r.expectEqual(r.all.Inspector.Has("app", current), true)
	})
}

func TestPurgeReportsSharedLayers(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		artifact := apitest.Runnable("1")
		r.PushArtifact("app", artifact)
		r.PushArtifact("other", artifact)

		collected, err := r.repos.Purge(ctx, r.caller, "app", artifact.Digest())
		r.Must(collected, err)
		r.expectEqual(slices.Contains(collected.Shared, artifact.Manifest.Layers[0].Digest), true)
		r.expectEqual(collected.SharedInRepo, "[]")
		r.expectEqual(collected.Freed, 0)
	})
}

// A push must proceed while a deletion is still pending, because a deletion may have to wait for a slow node.
func TestDeletionDoesNotHoldUpPushes(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		r.push("old")

		// Replacing the log also replaces the node's Images.
		node := r.Nodes[0]
		log := node.BlockLog()
		r.all = node.Images
		r.repos = node.Images.Repositories

		var running sync.WaitGroup
		running.Go(func() { _ = r.repos.Delete(ctx, r.caller, "app") })
		synctest.Wait()

		running.Go(func() {
			push := images.Push{MediaType: oci.TypeOCIIndex, Body: image.Index{}.Build().Body}
			_, _ = r.all.Manifests.Put(ctx, r.caller, images.Reference{Repo: "other", Tag: "new"}, push)
		})
		synctest.Wait()

		if proposed := log.Came.Load(); proposed != 2 {
			t.Errorf("%d commands have reached the log, want the deletion and the push", proposed)
		}

		close(log.Open)
		running.Wait()
	})
}
