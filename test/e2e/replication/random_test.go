//go:build e2e

package replication

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	"pier/test/kit/process"
	"pier/test/kit/wait"
)

const (
	// rounds is how often each of the three processes is killed.
	rounds = 3
	// operationsPerPhase is how many operations must succeed while a process is down, and again once it is back.
	operationsPerPhase = 15
)

var repos = []string{"team/app", "team/web"}

// anyTag returns one of enough tags that many images stay, and few enough that tags often move.
func anyTag(random *rand.Rand) string {
	return fmt.Sprint(pick(random, []string{"v", "v", "v", "v", "dev"}), random.IntN(20))
}

func TestRandomKillsLeaveTheDestinationComplete(t *testing.T) {
	seed, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64()
	}

	for _, name := range []string{"distribution-tokens", "pier"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			t.Log("SEED =", seed)
			runRandomKills(t, seed, startSource(t, 3), startDestination(t, kinds()[name]))
		})
	}
}

func runRandomKills(t *testing.T, seed uint64, s *source, d *destination) {
	random := rand.New(rand.NewPCG(seed, 0))
	w := &workload{source: s, key: cosign.NewKey(), succeeded: map[string]int{}}
	w.exceptions = exceptions{mayLinger: map[digest.Digest]bool{}, mayBeLate: map[digest.Digest]bool{}}

	var clients sync.WaitGroup
	ctx, stopClients := context.WithCancel(t.Context())
	t.Cleanup(clients.Wait)
	for i := range uint64(3) {
		clients.Go(func() { w.run(ctx, rand.New(rand.NewPCG(seed, i+1))) })
	}

	j := s.follow(d, pick(random, s.Nodes))
	for range rounds {
		// A start compares all images, which would hide a lost change. The other kills therefore come last.
		w.awaitOperations()
		j.kill()
		w.awaitOperations()
		j = s.follow(d, pick(random, s.Nodes))
		j.catchUp()

		leader, err := s.Leader(t.Context())
		must(t, err)
		must(t, leader.Kill())
		w.awaitOperations()
		must(t, leader.Start())
		must(t, leader.WaitReady(t.Context()))

		w.awaitOperations()
		d.kill()
		w.awaitOperations()
		d.start()
	}

	w.awaitOperations()
	stopClients()
	clients.Wait()
	j.catchUp()

	// So far, the last changes have depended on their events. A comparison must then bring the other reports too.
	for _, repo := range repos {
		compare(s, d, repo, w.exceptions)
	}
	if t.Failed() {
		events, _ := s.Nodes[0].Pier(t.Context(), "audit", "events", "--since", "1h", "-o", "json")
		t.Fatalf("the last job printed:\n%s\nthe source has the events:\n%s", j.output(), events)
	}

	j.kill()
	s.follow(d, pick(random, s.Nodes)).catchUp()

	var total comparison
	for _, repo := range repos {
		found := compare(s, d, repo, exceptions{mayLinger: w.mayLinger})
		total.tags += found.tags
		total.signatureTags += found.signatureTags
		total.referrers += found.referrers
	}

	t.Logf("the operations %v left %d tags, %d signature tags and %d referrers",
		w.succeeded, total.tags, total.signatureTags, total.referrers)
	if len(w.succeeded) != len(operations) || total.tags == 0 || total.referrers == 0 {
		t.Error("the run proves too little, want every operation to have succeeded, and tags with referrers to be left")
	}
}

func pick[T any](random *rand.Rand, list []T) T { return list[random.IntN(len(list))] }

// workload is what the clients of the source share.
type workload struct {
	*source
	key cosign.Key

	mu        sync.Mutex
	images    []harness.Image
	succeeded map[string]int
	total     int
	exceptions
}

// operation changes the source through one node. img is one of the recently pushed images.
type operation func(w *workload, random *rand.Rand, via *process.Node, img harness.Image) error

var operations = map[string]operation{
	"push":   (*workload).pushNew,
	"retag":  (*workload).retag,
	"sign":   (*workload).sign,
	"rescan": (*workload).attachReport,
	"delete": (*workload).remove,
}

func (w *workload) run(ctx context.Context, random *rand.Rand) {
	names := slices.Sorted(maps.Keys(operations))

	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Duration(random.IntN(400)) * time.Millisecond):
		}

		img, found := w.recentImage(random)
		name := pick(random, names)
		if !found {
			name = "push"
		}

		if operations[name](w, random, pick(random, w.Nodes), img) == nil {
			w.mu.Lock()
			w.succeeded[name]++
			w.total++
			w.mu.Unlock()
		}
	}
}

func (w *workload) recentImage(random *rand.Rand) (harness.Image, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if len(w.images) == 0 {
		return harness.Image{}, false
	}
	return pick(random, w.images[max(len(w.images)-10, 0):]), true
}

func (w *workload) awaitOperations() {
	count := func() int {
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.total
	}

	goal := count() + operationsPerPhase
	wait.Until(w.t, patience, "the clients make progress", func() error {
		if missing := goal - count(); missing > 0 {
			return fmt.Errorf("%d operations are missing", missing)
		}
		return nil
	})
}

func (w *workload) pushNew(random *rand.Rand, via *process.Node, _ harness.Image) error {
	build := pick(random, []func(string, string, ...int) harness.Image{harness.NewImage, harness.NewMultiPlatformImage})
	img := build(pick(random, repos), anyTag(random), random.IntN(1<<20))

	if err := w.as("ci", via).Push(img); err != nil {
		return err
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.images = append(w.images, img)
	return nil
}

func (w *workload) retag(random *rand.Rand, via *process.Node, img harness.Image) error {
	img.Tag = anyTag(random)
	return w.as("ci", via).PushManifests(img)
}

// anyPart returns an image, or one of its platforms.
func anyPart(random *rand.Rand, img harness.Image) harness.Image {
	if len(img.Platforms) == 0 || random.IntN(2) == 0 {
		return img
	}

	d := pick(random, slices.Sorted(maps.Keys(img.Platforms)))
	return harness.Image{Repo: img.Repo, Digest: d, Manifest: img.Platforms[d]}
}

func (w *workload) sign(random *rand.Rand, via *process.Node, img harness.Image) error {
	sign := pick(random, []func(digest.Digest) cosign.Artifact{w.key.Sign, w.key.SignWithTag})
	return w.as("ci", via).Push(signatureOf(anyPart(random, img), sign))
}

func (w *workload) attachReport(random *rand.Rand, via *process.Node, img harness.Image) error {
	hasFindings := random.IntN(2) == 0

	report := harness.NewReport(anyPart(random, img))
	if hasFindings {
		report = newReport(anyPart(random, img))
	}

	w.mu.Lock()
	w.mayLinger[report.Digest] = true
	w.mayBeLate[report.Digest] = !hasFindings
	w.mu.Unlock()

	return w.as("scanner", via).Push(report)
}

// remove deletes a tag or an image. A deleted image is never used again, because its signatures stay in the trash,
// whereas the destination keeps them.
func (w *workload) remove(random *rand.Rand, via *process.Node, img harness.Image) error {
	reference := pick(random, []string{anyTag(random), anyTag(random), img.Digest.String()})

	if reference == img.Digest.String() {
		w.mu.Lock()
		w.images = slices.DeleteFunc(w.images, func(other harness.Image) bool { return other.Digest == img.Digest })
		w.mu.Unlock()
	}

	_, _, err := w.as("ci", via).Want(http.StatusAccepted, http.MethodDelete, "/v2/"+img.Repo+"/manifests/"+reference, nil)
	return err
}
