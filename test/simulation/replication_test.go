package simulation

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/cmd/pier/replicate"
	"pier/images/remote"
	"pier/images/transfer"
	"pier/test/kit/harness"
	"pier/test/kit/upstream"
)

// replica is an empty registry outside the cluster, to which `pier export` pushes the main repository.
type replica struct {
	selection transfer.Selection
	connect   func(context.Context) (*remote.Client, error)
	client    harness.Client
}

func (s *simulation) newReplica() replica {
	url := s.serve(s.newName("replica"), upstream.NewWritable())

	r := replica{selection: transfer.Selection{Patterns: []string{s.repo}}, client: *s.anyNode().Client}
	r.client.Name = "the replica"
	r.client.BaseURL = func() string { return url }
	r.connect = func(ctx context.Context) (*remote.Client, error) {
		return transfer.Connect(ctx, url, transfer.OpenOptions{Dial: s.cluster.DialContext})
	}
	return r
}

// exportToRegistry moves a tag, and copies the main repository through any node. Faults may make the copy fail, but it
// must neither deliver an outdated image, nor leave one out without saying so.
func exportToRegistry(s *simulation) bool {
	r := s.newReplica()
	via := s.anyNode()

	img := s.nextImage()
	_ = s.push(via, img)

	// Sometimes the node misses the next push of the tag.
	if others := without(s.running(), via); len(others) > 0 && s.oneIn(2) {
		s.cutLinksBetween([]*node{via}, without(s.nodes, via))
		_ = s.push(pick(s, others), s.anyImage(img.Repo, img.Tag))
	}

	ctx, cancel := context.WithTimeout(s.t.Context(), retryTimeout)
	defer cancel()

	to, err := r.connect(ctx)
	s.cluster.Must(err)
	defer to.CloseIdleConnections()

	began := s.tags.now()
	options := transfer.ReplicateOptions{Selection: r.selection}
	result, err := transfer.NewReplicator(via.Control().Strict(), to, options).Copy(ctx, nil)
	s.notef("export %s via %s: %d tags, %d failures, %s", s.repo, via, result.Added, result.Failed, outcome(err))

	isComplete := err == nil && result.Failed == 0
	s.checkReplica(r, began, isComplete)
	return isComplete
}

// followToRegistry keeps another registry current while clients push and a fault begins. Once the cluster is healthy
// and the job calls the destination current, that must be true.
func followToRegistry(s *simulation) bool {
	r := s.newReplica()
	api := s.anyNode().Control()

	var current atomic.Int64
	options := replicate.Options{
		Selection: r.selection,
		Every:     24 * time.Hour,
		Connect:   r.connect,
		OnAttempt: func(replicate.Attempt) {},
		OnCurrent: func(t time.Time) { current.Store(t.UnixNano()) },
		Warn:      func(string) {},
	}

	var job sync.WaitGroup
	defer job.Wait()
	ctx, stop := context.WithCancel(s.t.Context())
	defer stop()
	job.Go(func() { _ = replicate.Follow(ctx, api, options) })

	s.sleep(s.duration(5 * time.Second))
	runConcurrentClients(s)
	s.heal()
	s.mustPush(s.nextImage())

	began := s.tags.now()
	healed := time.Now()
	s.await(5*time.Minute, "the replication doesn't catch up in a healthy cluster", func() bool {
		return current.Load() > healed.UnixNano()
	})

	s.checkReplica(r, began, true)
	return true
}

// checkReplica checks that the replica's tags are results that a pull could have had since a moment. Unless the copy is
// complete, tags may be missing.
func (s *simulation) checkReplica(r replica, since moment, isComplete bool) {
	for _, name := range s.tags.names() {
		tag, isSelected := strings.CutPrefix(name, s.repo+":")
		if !isSelected {
			continue
		}

		var found digest.Digest
		if body, _, err := r.client.Want(http.StatusOK, http.MethodGet, "/v2/"+s.repo+"/manifests/"+tag, nil); err == nil {
			found = digest.FromBytes(body)
		} else if !isComplete {
			continue
		}

		img, allowed := s.tags.observe(name, found, since)
		if !allowed {
			s.failf("the replica has the stale or unknown image %.15q for %s, want the current image", found, name)
		}
		if exists(img) {
			s.must("pulling "+name+" from the replica", r.client.PullDigests(img))
		}
	}
}
