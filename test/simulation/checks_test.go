package simulation

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
)

// minWriteQuorum is the lowest number of replicas that a push waits for in any of the simulation's clusters.
const minWriteQuorum = 2

// checkStep checks the invariants that must hold even during faults.
func (s *simulation) checkStep() {
	s.restartExitedNodes()

	want := max(1, minWriteQuorum-s.lostDisks)
	for _, img := range s.promisedImages() {
		s.checkReplicas(img, s.nodes, want, "after the step")
	}

	// Pull a random tag to detect wrong responses. Errors are ignored, because the node may be unavailable.
	_ = s.pull(s.anyNode(), pick(s, s.tags.names()))
	s.checkRevoked(s.anyNode())
}

// checkRound checks the invariants of a healthy cluster at the end of a round.
func (s *simulation) checkRound() {
	s.tags.endPendingWrites()
	s.trash.inDoubt = false

	for _, img := range s.promisedImages() {
		s.checkReplicas(img, s.nodes, s.wantedReplicas(), "although the cluster is healthy")
		s.checkZones(img)
	}

	via := s.anyNode()
	for _, name := range s.tags.names() {
		s.require(retryTimeout, "a pull fails in a healthy cluster", func() error { return s.pull(via, name) })
	}

	s.checkListings()
	s.checkTrash()
	s.checkKeptImages()
	s.requirePushes("in a healthy cluster")
	pullWithheld(s)
	s.checkCachedImages()
	s.checkWebhook()
	s.checkGuest(s.nodes...)
	s.checkTokenExpiry()
	s.checkSettings()
	s.checkOwner()
	s.checkAudit()
	s.checkClock()
	s.checkStates()
}

// checkZones checks that the replicas of each blob are in as many zones as possible. A healthy status vouches for
// only two zones, because a node whose disk was full may not have taken its replicas back yet.
func (s *simulation) checkZones(img image) {
	want := min(s.wantedReplicas(), countZones(filter(s.nodes, (*node).stores)))

	for d := range img.Blobs {
		checkSpread := func(zones int) error {
			found := filter(s.nodes, func(x *node) bool { return x.hasReplica(d) })
			if countZones(found) < zones {
				return fmt.Errorf("a blob of %s is on %v, which are in fewer than %d zones", nameOf(img), found, zones)
			}
			return nil
		}

		s.must("find the replicas that a healthy status promises", checkSpread(min(2, want)))
		s.require(healTimeout, "the replicas don't spread", func() error { return checkSpread(want) })
	}
}

func countZones(nodes []*node) int {
	zones := map[string]bool{}
	for _, x := range nodes {
		zones[x.zone()] = true
	}
	return len(zones)
}

// checkStates checks that the state's records agree with each other, and that no node has raised a false alarm.
func (s *simulation) checkStates() {
	s.must("check the state's records", s.anyNode().State().CheckContext(s.t.Context(), ignoreProgress))

	for _, x := range s.nodes {
		if x.stateAlarms() > x.justifiedAlarms {
			s.failf("%s has reported damage to its state that the simulation didn't cause", x)
		}
	}
}

// must reports a violation and ends the test if err isn't nil. Use it for actions that must succeed at the first
// attempt.
func (s *simulation) must(action string, err error) {
	s.t.Helper()

	if err != nil {
		s.failf("can't %s: %v", action, err)
		s.t.FailNow()
	}
}

// await is like require, but polls a boolean condition.
func (s *simulation) await(timeout time.Duration, violation string, isMet func() bool) {
	s.t.Helper()

	s.require(timeout, violation, func() error {
		if !isMet() {
			return fmt.Errorf("gave up after %s", timeout)
		}
		return nil
	})
}

// pollUntil checks a condition often enough to notice a brief one, and reports whether it was met before the timeout.
func (s *simulation) pollUntil(timeout time.Duration, isMet func() bool) bool {
	for deadline := time.Now().Add(timeout); time.Now().Before(deadline); s.sleep(20 * time.Millisecond) {
		if isMet() {
			return true
		}
	}
	return false
}

// require retries something that must succeed. If it doesn't, require reports the violation and ends the test.
func (s *simulation) require(timeout time.Duration, violation string, try func() error) {
	s.t.Helper()

	err := s.retry(timeout, try)
	if err != nil {
		s.failf("%s: %v", violation, err)
		s.t.FailNow()
	}
}

// promisedImages returns the images that Pier must not lose.
func (s *simulation) promisedImages() []image {
	return slices.Concat(s.tags.definitelyTagged(""), s.trash.images, s.keptImages, s.hub.promised())
}

// availableImages returns the promised images that the running nodes have replicas of.
func (s *simulation) availableImages() []image {
	return filter(s.promisedImages(), func(img image) bool { return len(holders(img, s.running())) > 0 })
}

// holders returns those of the nodes that hold the image's least replicated blob. It looks at their disks instead of
// asking Pier. A cached file is not a replica.
func holders(img image, nodes []*node) []*node {
	fewest := nodes
	for d := range img.Blobs {
		found := filter(nodes, func(x *node) bool { return x.hasReplica(d) })
		if len(found) < len(fewest) {
			fewest = found
		}
	}
	return fewest
}

// hasReplica reports whether a node has a replica on its disk, or the bucket has the blob. Garbage collection briefly
// moves a new replica aside if the node's state doesn't list it yet. The file may move back at any time, so hasReplica
// checks its usual place both before and after the aside folder.
func (x *node) hasReplica(d digest.Digest) bool {
	if x.Holds(d) || x.bucket != nil && len(x.bucket.Keys(objectsOf(d))) > 0 {
		return true
	}

	hidden, _ := filepath.Glob(filepath.Join(x.Dir, "aside", "*"+d.Encoded()+"*"))
	return len(hidden) > 0 || x.Holds(d)
}

// checkReplicas checks that at least want of the nodes hold each blob of an image.
func (s *simulation) checkReplicas(img image, nodes []*node, want int, when string) {
	found := holders(img, nodes)
	if len(found) < want {
		s.failf("a blob of %s has %d replicas %v instead of %d %s", nameOf(img), len(found), found, want, when)
	}
}

// tryPush pushes a new image through a random node that has free space.
func (s *simulation) tryPush() error {
	candidates := filter(s.running(), func(x *node) bool { return !x.full })
	if len(candidates) == 0 {
		return errors.New("no running node has free space")
	}
	return s.push(pick(s, candidates), s.nextImage())
}

// requirePushes checks that the cluster accepts a push from a client that retries.
func (s *simulation) requirePushes(when string) {
	s.require(retryTimeout, "pushes fail "+when, s.tryPush)
}

// requirePulls checks that the running nodes hold the images, and serve them to a client that tries one after another.
func (s *simulation) requirePulls(images []image, when string) {
	for _, img := range images {
		s.checkReplicas(img, s.running(), 1, when)
	}

	via := s.anyNode()
	for _, img := range images {
		s.require(retryTimeout, "pulls fail "+when, func() error {
			err := s.pullByDigest(via, img)
			if err != nil {
				via = s.anyNode()
			}
			return err
		})
	}
}
