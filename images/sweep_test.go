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
	"pier/test/apitest"
	"pier/test/bubble"
)

// leaderLog is the log of a leader, and fails the commands that refuses returns true for.
type leaderLog struct {
	images.Log
	refuses func(fsm.Command) bool
}

func (leaderLog) Leading() bool { return true }

func (l leaderLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Answer, error) {
	if l.refuses(cmd) {
		return nil, errors.New("the test refuses it")
	}
	return l.Log.Propose(ctx, cmd)
}

// lead does the leader's regular work for a little more than an hour, and returns its log.
func lead(t *testing.T, n *apitest.Node, refuses func(fsm.Command) bool) string {
	var said strings.Builder
	ctx, cancel := context.WithTimeout(t.Context(), 61*time.Minute+time.Second)
	defer cancel()
	logger := slog.New(slog.NewTextHandler(&said, &slog.HandlerOptions{Level: slog.LevelWarn}))
	leader := images.New(images.Config{State: n.State, Log: leaderLog{n.Log, refuses}, Logger: logger})
	if err := leader.Run(ctx); err != nil {
		t.Error(err)
	}
	return said.String()
}

func TestFailedSweepIsAWarning(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		said := lead(t, apitest.New(t, 1, nil).Nodes[0], func(fsm.Command) bool { return true })
		if !strings.Contains(said, "can't remove deleted images") || !strings.Contains(said, "the test refuses it") {
			t.Errorf("the warnings are %q", said)
		}
	})
}

func TestRetentionOutlivesAFailedRepository(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		n := f.Nodes[0]
		for _, repo := range []string{"a", "b", "c"} {
			f.PushImage(n, repo, "old", `,"annotations":{"v":"1"}`)
			f.PushImage(n, repo, "new", "")
		}
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", KeepLast: 1}})
		said := lead(t, n, func(cmd fsm.Command) bool {
			guarded, _ := cmd.(fsm.Guarded)
			deletion, _ := guarded.Command.(fsm.DeleteTags)
			return deletion.Repo == "b"
		})
		for repo, want := range map[fsm.Repo][]fsm.Tag{"a": {"new"}, "b": {"new", "old"}, "c": {"new"}} {
			if tags, _, err := n.State.Tags(repo, "", 10); err != nil || !slices.Equal(tags, want) {
				t.Errorf("%s has the tags %v, want %v: %v", repo, tags, want, err)
			}
		}
		if strings.Count(said, "\n") != 1 || !strings.Contains(said, "repository=b") {
			t.Errorf("the warnings are %q", said)
		}
	})
}
