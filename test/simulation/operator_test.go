package simulation

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"pier/api/client"
	"pier/cluster/transport"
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

// replaceAllMachines follows the manual's steps for changing addresses: a new machine joins, the probes succeed, and an
// old node leaves. A spare machine joins first and leaves last, so that the topology ends as it began. Like
// replaceAllDisks, it runs at most once in a seed.
func replaceAllMachines(s *simulation) bool {
	if s.movedAll || s.wantedReplicas() < 2 || len(s.voters()) < 3 {
		return false
	}
	s.movedAll = true

	s.mustPush(harness.NewImage(s.newName("team/bulky"), "latest", largeLayer))
	s.awaitRestartProbes(s.nodes...)

	machines := shuffled(s, s.nodes)
	spare := s.addMachineLike(s.leader())
	s.joinMachine(spare)

	for _, x := range machines {
		s.retireMachine(x)
		x.Move()
		s.joinMachine(x)
	}

	s.retireMachine(spare)
	s.nodes = without(s.nodes, spare)
	s.cluster.Nodes = s.cluster.Others(spare.Node)

	s.heal()
	s.requirePulls(s.promisedImages(), "after all machines were replaced")
	return true
}

// addMachineLike adds a machine with the settings of another one, but doesn't start it.
func (s *simulation) addMachineLike(model *node) *node {
	x := &node{Node: s.cluster.Add(), bucket: s.bucket}
	x.Flags = model.Flags
	x.Level = model.Level
	x.Disk.Resize(diskSize)
	s.connect(x)

	secrets, err := transport.LoadSecrets(secretFile(model.Node))
	s.cluster.Must(err)
	s.cluster.Must(transport.SaveSecrets(secretFile(x.Node), secrets))

	s.nodes = append(s.nodes, x)
	return x
}

// joinMachine starts an empty machine, disturbs it, and waits for the probes.
func (s *simulation) joinMachine(x *node) {
	s.notef("%s is a new machine at %s", x, x.URL())
	s.boot(x)

	s.sleep(s.duration(10 * time.Second))
	s.disturbReplacement(x)

	s.awaitRestartProbes(s.nodes...)
	x.departed = false
}

// retireMachine lets a node leave while clients push, and erases its disk as soon as it has left.
func (s *simulation) retireMachine(x *node) {
	x.departed = true

	clients := s.startClients()
	s.require(retryTimeout, "an old node can't leave", func() error {
		// Like the command, wait for as long as the node needs to hand its replicas over.
		ctx, cancel := context.WithTimeout(s.t.Context(), replacementTimeout)
		defer cancel()

		err := client.LeaveCluster.Run(ctx, x.Control(), client.LeaveRequest{})
		s.notef("%s leaves: %s", x, outcome(err))
		return err
	})

	s.crash(x)
	clients.Wait()
	x.Wipe()

	const when = "after an old node has left"
	for _, img := range s.promisedImages() {
		s.checkReplicas(img, s.nodes, 2, when)
	}
	s.requirePushes(when)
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
