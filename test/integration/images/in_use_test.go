package images_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

// runCleanupFor runs the leader's periodic cleanup for the given duration.
func runCleanupFor(t *testing.T, n *apitest.Node, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	log := leaderLog{n.Log, func(fsm.Command) error { return nil }}
	leader := images.New(images.Config{State: n.State.State, Log: log, Logger: slog.New(slog.DiscardHandler)})
	if err := leader.Run(ctx); err != nil {
		t.Error(err)
	}
}

// Images on an in-use list are exempt from retention policies, even if the list isn't updated for a month. They are
// deleted once the list is removed.
func TestRetentionKeepsImagesInUse(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		f.StopCopying()
		n, pushed := f.Nodes[0], map[string]digest.Digest{}
		push := func(name, tag string) {
			pushed[name], _ = f.PushImage(n, "app", tag, fmt.Sprintf(`,"annotations":{"name":%q}`, name))
		}
		for _, name := range []string{"unused", "by-tag", "by-digest"} {
			push(name, name)
		}
		push("platform", "new")
		index := image.Index{Manifests: []v1.Descriptor{f.Describe("app", pushed["platform"])}}.Build()
		f.Want(f.Do("PUT", "/v2/app/manifests/index", index.Body, "Content-Type: "+oci.TypeOCIIndex), 201, "")
		push("replaced", "new")
		push("new", "new")
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", KeepLast: 1, Undo: 1, KeepUntagged: 1}})

		running := []string{"app:by-tag"}
		for _, name := range []string{"by-digest", "platform", "replaced"} {
			running = append(running, "app@"+pushed[name].String())
		}
		reportInUse(t, n, running...)

		want := func(tags []oci.Tag, names ...string) {
			t.Helper()
			if got, _, err := n.State.Tags("app", "", 10); err != nil || !slices.Equal(got, tags) {
				t.Errorf("the tags that retention kept = %v, want %v (error: %v)", got, tags, err)
			}
			for name, d := range pushed {
				if whole := n.State.IsComplete("app", d); whole != slices.Contains(names, name) {
					t.Errorf("the image %s is completely stored = %t, want %t", name, whole, !whole)
				}
			}
		}

		runCleanupFor(t, n, 31*24*time.Hour)
		want([]oci.Tag{"by-digest", "by-tag", "index", "new"}, "by-tag", "by-digest", "platform", "replaced", "new")

		f.Propose(fsm.DeleteDocument{Kind: fsm.KindInUse, Name: "prod"})
		runCleanupFor(t, n, 3*24*time.Hour)
		want([]oci.Tag{"new"}, "new")
	})
}

// reportInUse replaces the list "prod" for a client that may report everything but the repository "secret". It returns
// the entries that were skipped.
func reportInUse(t testing.TB, n *apitest.Node, running ...string) []images.Reference {
	t.Helper()

	var refs []images.Reference
	for _, text := range running {
		name := oci.SplitReference(text)
		refs = append(refs, images.ReferencesIn(oci.Repo(name.Name()), name)...)
	}

	_, skipped, err := n.Images.Repositories.ReportInUse(t.Context(), propose.Internal("prod"), images.InUseReport{
		Name:      "prod",
		Time:      time.Now(),
		Images:    refs,
		Resolve:   func(repo oci.Repo) oci.Repo { return repo },
		Owner:     "prod",
		MayReport: func(repo oci.Repo) bool { return repo != "secret" },
	})
	if err != nil {
		t.Fatal(err)
	}
	return skipped
}

// laggingLog simulates a node that lags behind the leader: it sees a change only after its Current method is called.
type laggingLog struct {
	propose.Log
	change func()
}

func (l laggingLog) Current(ctx context.Context) error {
	l.change()
	return l.Log.Current(ctx)
}

func TestCollectReadsTheLatestInUseLists(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		expireUntagged(r.Fixture)
		node := r.Nodes[0]
		replaced := r.push("latest")
		r.push("latest")

		log := laggingLog{Log: node.Log, change: func() { reportInUse(r, node, "app@"+replaced.String()) }}
		follower := images.New(images.Config{State: node.State.State, Log: log})

		r.Must(follower.Repositories.Collect(ctx, r.caller, "", images.CollectUnreferenced, images.Step{}))
		r.expectEqual(r.all.Inspector.Has("app", replaced), true)
	})
}
