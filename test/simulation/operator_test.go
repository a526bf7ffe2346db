package simulation

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"pier/test/kit/harness"
)

// The operator in this file is automation, such as a Kubernetes controller: it sees nothing but the readiness probes.

const (
	// crawlingReplication makes a node need more than a minute for bulkyImages images.
	crawlingReplication = " --replication-rate=12KiB"
	bulkyImages         = 6

	replacementTimeout = 30 * time.Minute
)

// replaceAllDisks gives each node in turn an empty disk, as soon as all probes succeed. It runs at most once in a seed,
// because it takes long.
func replaceAllDisks(s *simulation) bool {
	if s.replacedAll || s.wantedReplicas() < 2 || len(s.voters()) < 3 {
		return false
	}
	s.replacedAll = true

	for range bulkyImages {
		s.mustPush(harness.NewImage(s.newName("team/bulky"), "latest", largeLayer))
	}

	s.awaitRestartProbes(s.nodes...)
	for _, x := range shuffled(s, s.nodes) {
		s.replaceDisk(x)
	}

	for _, x := range s.nodes {
		s.stop(x)
		x.Flags = strings.TrimSuffix(x.Flags, crawlingReplication)
		s.boot(x)
	}

	s.heal()
	s.requirePulls(s.promisedImages(), "after all disks were replaced")
	return true
}

// replaceDisk kills a node while clients push, erases its disk, disturbs the copying, and waits for the probes.
func (s *simulation) replaceDisk(x *node) {
	clients := s.startClients()
	s.crash(x)
	// Let the clients finish before erasing the disk, because they check that the replicas of their pushes exist.
	clients.Wait()

	s.destroy(x)
	x.Flags += crawlingReplication
	s.boot(x)

	for range 2 {
		s.sleep(s.duration(30 * time.Second))
		s.disturbReplacement(x)
	}

	s.awaitRestartProbes(s.nodes...)
	s.notef("all probes succeed")

	// Every blob needs two replicas now, because the operator may erase any node's disk next.
	for _, img := range s.promisedImages() {
		s.checkReplicas(img, s.nodes, 2, "although all probes let the next disk be replaced")
	}
}

// disturbReplacement injects a random fault while a replacement node is copying blobs.
func (s *simulation) disturbReplacement(replacement *node) {
	switch s.random.IntN(5) {
	case 0:
		transferLeadership(s)
	case 1:
		s.crash(replacement)
	case 2:
		s.crash(s.leader())
	case 3:
		s.crash(s.nodes...)
	case 4:
		s.cutLinksBetween([]*node{replacement}, without(s.nodes, replacement))
		s.sleep(s.duration(90 * time.Second))
		repairNetwork(s)
	}

	s.boot(s.nodes...)
}

// awaitRestartProbes waits until /readyz?for=restart succeeds on all the given nodes.
func (s *simulation) awaitRestartProbes(nodes ...*node) {
	s.require(replacementTimeout, "the restart probe fails", func() error {
		s.restartExitedNodes()

		for _, x := range nodes {
			if _, _, err := x.registry.Want(http.StatusOK, http.MethodGet, "/readyz?for=restart", nil); err != nil {
				return fmt.Errorf("the restart probe of %s: %w", x, err)
			}
		}
		return nil
	})
}
