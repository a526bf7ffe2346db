package images_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

var errRefused = errors.New("the test refuses it")

// leaderLog is a log that always claims to be the leader's. A command fails if the refuses function returns an error.
type leaderLog struct {
	propose.Log
	refuses func(fsm.Command) error
}

func (leaderLog) Leading() bool { return true }

func (l leaderLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	if err := l.refuses(cmd); err != nil {
		return nil, err
	}
	return l.Log.Propose(ctx, cmd)
}

// runHourlyCleanup runs the leader's periodic cleanup for just over an hour, and returns the logged warnings.
func runHourlyCleanup(t *testing.T, n *apitest.Node, refuses func(fsm.Command) error) string {
	var said strings.Builder
	ctx, cancel := context.WithTimeout(t.Context(), 61*time.Minute+time.Second)
	defer cancel()
	logger := slog.New(slog.NewTextHandler(&said, &slog.HandlerOptions{Level: slog.LevelWarn}))
	leader := images.New(images.Config{State: n.State.State, Log: leaderLog{n.Log, refuses}, Logger: logger})
	if err := leader.Run(ctx); err != nil {
		t.Error(err)
	}
	return said.String()
}

func TestFailedSweepIsLoggedAsAWarning(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		said := runHourlyCleanup(t, apitest.New(t, 1, nil).Nodes[0], func(fsm.Command) error { return errRefused })
		if !strings.Contains(said, "can't remove deleted images") || !strings.Contains(said, errRefused.Error()) {
			t.Errorf("the warnings are %q, want one about the failed sweep and its cause", said)
		}
	})
}

// If applying a retention policy fails in one repository, the hourly cleanup must continue with the other repositories.
// It must stop if the cause is that the cluster is unavailable.
func TestRetentionContinuesAfterOneRepositoryFails(t *testing.T) {
	t.Parallel()

	all, kept := []oci.Tag{"new", "old"}, []oci.Tag{"new"}
	for failure, last := range map[error][]oci.Tag{errRefused: kept, model.ErrUnavailable: all} {
		bubble.Run(t, failure.Error(), func(t *testing.T) {
			f := apitest.New(t, 1, nil)
			n := f.Nodes[0]
			for _, repo := range []string{"a", "b", "c"} {
				f.PushImage(n, repo, "old", `,"annotations":{"v":"1"}`)
				f.PushImage(n, repo, "new", "")
			}
			f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", KeepLast: 1}})

			said := runHourlyCleanup(t, n, func(cmd fsm.Command) error {
				guarded, _ := cmd.(fsm.Guarded)
				if deletion, _ := guarded.Command.(fsm.DeleteTags); deletion.Repo == "b" {
					return failure
				}
				return nil
			})

			for repo, want := range map[oci.Repo][]oci.Tag{"a": kept, "b": all, "c": last} {
				if tags, _, err := n.State.Tags(repo, "", 10); err != nil || !slices.Equal(tags, want) {
					t.Errorf("after the cleanup, %s has the tags %v, want %v (error: %v)", repo, tags, want, err)
				}
			}
			if strings.Count(said, "\n") != 1 || !strings.Contains(said, failure.Error()) ||
				strings.Contains(said, "repository=b") != errors.Is(failure, errRefused) {
				t.Errorf("the warnings are %q, want one about %q that names repository b only if b alone failed", said, failure)
			}
		})
	}
}
