package images_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/images"
	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/test/kit/apitest"
	"pier/test/kit/buildkit"
	"pier/test/kit/image"
)

// pushTags creates count tags for a single image in the repository, using one state machine command.
func (r registry) pushTags(repo oci.Repo, count int) {
	r.Helper()

	body := apitest.EmptyIndex()
	push := fsm.PutManifest{Repo: repo, Digest: digest.FromBytes(body), MediaType: oci.TypeOCIIndex, Body: body}
	for i := range count {
		push.Tags = append(push.Tags, oci.Tag(fmt.Sprintf("build-%04d", i)))
	}

	r.Propose(push)
}

func TestRetentionResumesWhereTheLastStepEnded(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		r.pushTags("all-kept", 300)
		r.pushTags("app", 300)
		r.pushTags("web", 1)

		r.advanceClock(time.Second)
		r.push("newest")
		r.PushArtifact("web", apitest.Runnable("newest"))
		r.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", KeepLast: 1}})

		step := images.Step{Until: time.Now().Add(-time.Second)}
		for _, want := range []images.RetentionResult{
			{Resume: "app"},
			{Deleted: 250, Resume: "app"},
			{Deleted: 50, Resume: "web"},
			{Deleted: 1},
		} {
			result, err := r.all.ApplyRetention(ctx, step)
			r.Must(result, err)
			r.expectEqual(result, want)
			step.Resume = result.Resume
		}

		r.Must(r.Nodes[0].State.ResolveTag("app", "newest"))
	})
}

func TestRetentionKeepsTagsThatAreNeededAgainDuringTheRun(t *testing.T) {
	var afterBatch func()
	audit := func(string, []string) { afterBatch() }

	withAuditedStandalone(t, audit, func(ctx context.Context, s standalone) {
		push := func(tag string, manifest image.Blob) {
			s.advanceClock(time.Second)
			s.must(s.put(images.Reference{Repo: "app", Tag: oci.Tag(tag)}, manifest))
		}

		// The two oldest tags are in the second batch of deletions.
		platform, renewed, old := s.upload("app"), s.upload("app"), s.upload("app")
		push("platform", platform)
		push("renewed", renewed)
		for i := range 260 {
			push(fmt.Sprint("build-", i), old)
		}
		push("newest", s.upload("app"))

		rule := fsm.RetentionRule{Tags: pattern.NewTagList("*"), KeepLast: 1}
		_, err := s.node.Propose(ctx, fsm.EditPolicy{
			Put:       fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**"}},
			Retention: []fsm.RetentionEdit{{Rule: rule, KeepAliases: new(true)}},
		})
		s.must(err)

		afterBatch = sync.OnceFunc(func() {
			push("renewed", renewed)
			push("index", image.Index{Manifests: []v1.Descriptor{platform.Descriptor}}.Build())
		})
		result, err := s.ApplyRetention(ctx, images.Step{})
		s.must(err)

		kept, _, err := s.node.machine.Tags("app", "", 10)
		if want := "[index newest platform renewed]"; err != nil || fmt.Sprint(kept) != want {
			t.Errorf("retention deleted %d tags, and kept %v (%v), want %s", result.Deleted, kept, err, want)
		}
	})
}

// previewOf asks what would happen if a policy were stored, without validating it.
func previewOf(policy fsm.Policy, detailed bool) images.Preview {
	return images.Preview{
		Plan:     images.PolicyPlan{After: fsm.NewDraft(policy)},
		Change:   images.PolicyChange{Now: policy},
		Detailed: detailed,
	}
}

func TestForecastCountsAllPagesOfTags(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		r.pushTags("app", 1002)
		r.advanceClock(time.Second)
		r.push("newest")

		forecast, err := r.all.Forecast(ctx, r.viewer, previewOf(fsm.Policy{Pattern: "app", KeepLast: 1}, true))
		r.Must(forecast, err)
		r.expectEqual(forecast.Tags, 1003)
		r.expectEqual(forecast.Deletes, 1002)
		r.expectEqual(len(forecast.Decisions), 1001)
		r.expectEqual(forecast.Incomplete, false)
	})
}

func TestRetentionDeletesNoImageForABuildCache(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		for _, tag := range []string{"oldest", "previous", "main"} {
			r.PushExport("app", tag, buildkit.NewSource().Build(buildkit.Current))
		}
		for i, form := range []buildkit.Form{buildkit.Current, buildkit.Older, buildkit.Current} {
			r.PushExport("app", fmt.Sprint("cache-", i), buildkit.NewSource().Cache(form))
		}

		r.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", KeepLast: 2}})
		r.Must(r.all.ApplyRetention(ctx, images.Step{}))

		tags, _, err := r.Nodes[0].State.Tags("app", "", 10)
		r.Must(tags, err)
		r.expectEqual(tags, []oci.Tag{"cache-1", "cache-2", "main", "previous"})
	})
}

func TestRetentionDeletesImgpkgTagsOnlyOnRequest(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		state := r.Nodes[0].State

		// imgpkg gives each image a second tag.
		var pins []oci.Tag
		for _, version := range []string{"1", "2"} {
			r.advanceClock(time.Second)
			pushed := r.push(version)

			manifest, err := state.Manifest("app", pushed)
			r.Must(manifest, err)

			pin := oci.Tag("sha256-" + pushed.Encoded() + ".imgpkg")
			pins = append(pins, pin)
			r.Propose(fsm.PutManifest{
				Repo: "app", Digest: pushed, MediaType: manifest.MediaType, Body: manifest.Body, Tags: []oci.Tag{pin},
			})
		}

		expectKept := func(want ...oci.Tag) {
			t.Helper()
			r.Must(r.all.ApplyRetention(ctx, images.Step{}))

			tags, _, err := state.Tags("app", "", 10)
			r.Must(tags, err)
			r.expectEqual(tags, slices.Sorted(slices.Values(want)))
		}

		r.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", KeepLast: 1}})
		expectKept("2", pins[0], pins[1])

		r.Propose(fsm.EditPolicy{
			Put:       fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**"}},
			Retention: []fsm.RetentionEdit{{Rule: fsm.RetentionRule{Tags: pattern.NewTagList("sha256-*"), KeepLast: 1}}},
		})
		expectKept("2", pins[1])

		trashed, _, err := state.TrashedTags("app", "sha256-*", "", 10)
		r.Must(trashed, err)
		r.expectEqual(len(trashed), 1)
	})
}

func TestRetentionSparesARestoredTagForTheUndoPeriod(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		oldest := r.push("1")
		r.push("2")
		r.push("3")
		r.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "app", KeepLast: 2, Undo: 24}})

		expectKept := func(want ...oci.Tag) {
			t.Helper()
			r.Must(r.all.ApplyRetention(ctx, images.Step{}))
			r.wantTags(want...)
		}
		expectKept("2", "3")

		r.Must(r.repos.RestoreTags(ctx, r.caller, "app", []fsm.TagAt{{Tag: "1", Digest: oldest}}))
		r.passHours(24)
		expectKept("1", "2", "3")

		r.passHours(1)
		expectKept("2", "3")
	})
}
