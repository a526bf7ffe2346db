package images_test

import (
	"context"
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"time"

	"pier/fsm"
	"pier/images"
	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/test/kit/apitest"
)

// beforeDeletionsIn returns a logger that calls meanwhile whenever retention is about to delete tags in a namespace.
func beforeDeletionsIn(namespace string, meanwhile func()) *slog.Logger {
	var isDeleting bool

	watch := func(_ []string, attr slog.Attr) slog.Attr {
		if attr.Key == slog.MessageKey {
			isDeleting = strings.HasPrefix(attr.Value.String(), "deleting tags")
		}
		if isDeleting && attr.Key == "repository" && strings.HasPrefix(attr.Value.String(), namespace+"/") {
			meanwhile()
		}
		return attr
	}
	return slog.New(slog.NewTextHandler(new(strings.Builder), &slog.HandlerOptions{ReplaceAttr: watch}))
}

func TestOneTeamCannotHoldUpTheRetentionOfAnother(t *testing.T) {
	// The hourly cleanup has one goroutine, so a run that doesn't end would stop garbage collection too.
	const enough = 20

	for name, meanwhile := range map[string]func(r registry, call int){
		"its policy keeps changing": func(r registry, call int) {
			r.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "a/**", KeepTags: pattern.NewTagList(strconv.Itoa(call))}})
		},
		"each batch takes minutes": func(r registry, _ int) { r.advanceClock(4 * time.Minute) },
	} {
		t.Run(name, func(t *testing.T) {
			withRegistry(t, func(ctx context.Context, r registry) {
				for _, repo := range []oci.Repo{"a/first", "a/second", "b/app"} {
					pushManyTags(r.Fixture, repo, 1)
					r.advanceClock(time.Second)
					r.PushArtifact(string(repo), apitest.Runnable("newest"))
				}
				r.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "a/**", KeepLast: 1}})
				r.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "b/**", KeepLast: 1}})

				calls := 0
				node := r.Nodes[0]
				logger := beforeDeletionsIn("a", func() {
					if calls++; calls < enough {
						meanwhile(r, calls)
					}
				})

				cfg := images.Config{State: node.State.State, Log: node.Log, Logger: logger}
				result, err := images.New(cfg).ApplyRetention(ctx, images.Step{})
				if err != nil || result.Failed != 2 {
					r.Errorf("ApplyRetention = %+v, %v after %d attempts in a/**, want it to give up on both repositories",
						result, err, calls)
				}

				if info, err := node.State.RepoInfo("b/app"); err != nil || info.Tags != 1 {
					r.Errorf("b/app has %d tags (error: %v), want only the newest", info.Tags, err)
				}
			})
		})
	}
}
