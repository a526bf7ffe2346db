package images_test

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"pier/blobsync"
	"pier/blobsync/store"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
	"pier/images/propose"
	"pier/internal/late"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/image"
)

// standalone is a fixture that runs package images with a real state machine and blob store, but without HTTP or Raft.
// It is for tests that need only one node. Its methods fail the test if a set-up step fails.
type standalone struct {
	*images.Images
	t      *testing.T
	caller propose.Caller
	node   *onlyNode
	sync   *blobsync.Sync
}

// withStandalone runs a test against a new standalone in a synctest bubble.
func withStandalone(t *testing.T, test func(ctx context.Context, s standalone)) {
	withAuditedStandalone(t, nil, test)
}

// withAuditedStandalone is like withStandalone, and calls audit after each batch of tags that retention deletes.
func withAuditedStandalone(t *testing.T, audit func(string, []string), test func(context.Context, standalone)) {
	bubble.Test(t, func(t *testing.T) {
		s := standalone{t: t, caller: propose.Internal("a test")}
		dir := t.TempDir()

		machine, err := fsm.Open(fsm.Config{Path: filepath.Join(dir, "state.db")})
		s.must(err)
		defer machine.Close()

		files, err := store.Open(store.Config{Dir: dir})
		s.must(err)

		node := &onlyNode{machine: machine}
		s.node = node
		for _, migration := range []fsm.Command{fsm.Finalize{To: fsm.Level}, fsm.SeparateMirrorQuotas{}} {
			_, err := node.Propose(t.Context(), migration)
			s.must(err)
		}

		blobs, err := blobsync.New(blobsync.Config{}, files, images.BlobIndex{State: machine.State, Log: node}, node)
		s.must(err)
		s.sync = blobs

		ctx, stop := context.WithCancel(t.Context())
		var background sync.WaitGroup
		background.Go(func() { _ = blobs.Run(ctx) })
		defer background.Wait()
		defer stop()

		logger := slog.New(slog.DiscardHandler)
		s.Images = images.New(images.Config{
			ID:     node.ID(),
			State:  machine.State,
			Blobs:  blobs,
			Log:    node,
			Logger: logger,

			AuditRetention: audit,
		})

		// Create a mirror although there is no upstream. The Gate needs a mirror, and mirror.New registers one with it.
		mirror.New(mirror.Config{State: machine.State, Log: node, Images: s.Images, Blobs: blobs, Logger: logger})

		test(ctx, s)
	})
}

func (s standalone) must(err error) {
	s.t.Helper()

	if err != nil {
		s.t.Fatal(err)
	}
}

// advanceClock advances the test's fake clock by d.
func (standalone) advanceClock(d time.Duration) { time.Sleep(d) }

// upload stores the configuration of a new image in a repository, and returns the image's manifest.
func (s standalone) upload(repo oci.Repo) image.Blob {
	s.t.Helper()

	config := image.RandomConfig()
	s.must(s.Blobs.Put(s.t.Context(), s.caller, repo, config.Digest, bytes.NewReader(config.Body)))
	return image.Manifest{Config: config.Descriptor}.Build()
}

// put pushes a manifest, and returns the error of the push.
func (s standalone) put(ref images.Reference, manifest image.Blob) error {
	push := images.Push{MediaType: manifest.MediaType, Body: manifest.Body}
	_, err := s.Manifests.Put(s.t.Context(), s.caller, ref, push)
	return err
}

// onlyNode implements the replicated log and the peer list for a single-node cluster. It applies each command at once.
type onlyNode struct {
	machine *fsm.Machine
	mu      sync.Mutex

	// beforeNext, if set, is called once, between the proposal of the next command and its commit.
	beforeNext func()
}

func (n *onlyNode) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	if err := late.Confirm(ctx, time.Time{}); err != nil {
		return nil, err
	}

	if meanwhile := n.beforeNext; meanwhile != nil {
		n.beforeNext = nil
		meanwhile()
	}

	n.mu.Lock()
	defer n.mu.Unlock()

	data, err := fsm.Encode(fsm.CommandID{}, cmd)
	if err != nil {
		return nil, err
	}

	entry := &raft.Log{Index: n.machine.AppliedIndex() + 1, Term: 1, Data: data, AppendedAt: time.Now()}
	result, _ := n.machine.Apply(entry).([]byte)
	return fsm.DecodeResult(result)
}

func (*onlyNode) Current(context.Context) error { return nil }
func (*onlyNode) Leading() bool                 { return true }
func (*onlyNode) Leaderless() time.Duration     { return 0 }

func (*onlyNode) AwaitLease(context.Context) error { return nil }
func (*onlyNode) ServesStale() bool                { return false }

func (*onlyNode) CurrentAtStandstill(_ context.Context, cause error, _ func([]byte) bool) error {
	return cause
}

func (*onlyNode) ID() model.NodeID             { return "only" }
func (*onlyNode) Transport() http.RoundTripper { return nil }
func (n *onlyNode) Nodes() []model.Node        { return []model.Node{{ID: n.ID(), Capacity: 1, Up: true}} }
