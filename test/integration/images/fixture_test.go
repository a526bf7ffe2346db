package images_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// registry gives a test direct access to the images of a single apitest node.
type registry struct {
	*apitest.Fixture
	all    *images.Images
	repos  *images.Repositories
	caller propose.Caller
	viewer viewer
}

// withRegistry starts a single node in a synctest bubble, and runs the test against it.
func withRegistry(t *testing.T, test func(ctx context.Context, r registry)) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		node := f.Nodes[0]

		test(t.Context(), registry{
			Fixture: f,
			all:     node.Images,
			repos:   node.Images.Repositories,
			caller:  propose.Internal("a test"),
			viewer:  viewer{state: node.State.State},
		})
	})
}

// expireUntagged lets untagged images go after the undo period. By default they stay forever, which would hide whether
// anything else keeps them.
func expireUntagged(f *apitest.Fixture) {
	f.Helper()
	f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", KeepUntagged: 1}})
}

// push pushes a new image to a tag of the repository "app".
func (r registry) push(tag string) digest.Digest {
	r.Helper()

	return r.PushArtifact("app", apitest.Runnable(tag))
}

// expectEqual fails the test unless got and want look the same when they are printed.
func (r registry) expectEqual(got, want any) {
	r.Helper()

	if fmt.Sprint(got) != fmt.Sprint(want) {
		r.Errorf("got %v, want %v", got, want)
	}
}

// expectRefusal checks that err is a RequestError with the given reason.
func (r registry) expectRefusal(err error, want images.Refusal) {
	r.Helper()

	if refused, ok := errors.AsType[*images.RequestError](err); !ok || refused.Reason != want {
		r.Errorf("the operation returned the error %v, want a refusal with the reason %d", err, want)
	}
}

// viewer may pull every repository but "secret", and may also push unless it is read-only.
type viewer struct {
	state    *fsm.State
	readOnly bool
}

func (v viewer) MayPull(repo oci.Repo) bool { return repo != "secret" }
func (v viewer) MayPush(repo oci.Repo) bool { return v.MayPull(repo) && !v.readOnly }
func (v viewer) SeesInUse() bool            { return true }

func (v viewer) HidesTag(oci.Repo, oci.Tag) bool { return false }

func (v viewer) EachRepository(_ context.Context, _, after string, visit func(oci.Repo) (bool, error)) error {
	for repo, err := range v.state.AllRepositories("", after) {
		if err != nil {
			return err
		}
		if more, err := visit(repo); err != nil || !more {
			return err
		}
	}
	return nil
}

// advanceClock advances the test's fake clock by d.
func (r registry) advanceClock(d time.Duration) { time.Sleep(d) }
