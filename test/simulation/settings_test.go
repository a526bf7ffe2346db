package simulation

import (
	"fmt"
	"time"

	"pier/api/client"
)

// anyStorageNode returns a random node that isn't a cache. It may be down.
func (s *simulation) anyStorageNode() *node { return pick(s, filter(s.nodes, (*node).stores)) }

// wantedReplicas returns how many replicas each blob has in a healthy cluster.
func (s *simulation) wantedReplicas() int {
	if s.replicas == 0 {
		return len(filter(s.nodes, (*node).stores))
	}
	return s.replicas
}

// changeZone moves a node to another zone, which moves blobs and votes.
func changeZone(s *simulation) {
	s.restartWith(s.anyStorageNode(), "--zone="+pick(s, []string{"a", "b", "c"}))
}

// changeCapacity makes a node hold nearly all or nearly none of the blobs. Its disk may fill up before they move.
func changeCapacity(s *simulation) {
	x := s.anyStorageNode()
	s.restartWith(x, "--capacity="+pick(s, []string{"1MiB", "1GiB"}))

	if s.oneIn(2) {
		s.fill(x)
	}
	s.sleep(3 * time.Second)
}

// startWithContradictingFlag restarts one node with --replicas=1. Pushes through that node must still wait for the
// cluster's write quorum.
func startWithContradictingFlag(s *simulation) {
	x := s.nodes[1] // always the same node, because the flag would change the setting once all nodes had it
	flags := x.Flags
	s.restartWith(x, "--replicas=1 --write-quorum=1")
	x.Flags = flags

	_ = s.retry(3*time.Second, func() error { return s.push(x, s.nextImage()) })
}

// checkSettings checks that all nodes use the cluster's settings, whatever their flags say.
func (s *simulation) checkSettings() {
	for _, x := range s.nodes {
		s.require(retryTimeout, "a node doesn't use the cluster's settings", func() error {
			status, err := query(x, client.GetStatus, client.None{})
			if err != nil {
				return err
			}
			if status.Replicas != s.wantedReplicas() {
				return fmt.Errorf("%s keeps %d replicas instead of %d", x, status.Replicas, s.wantedReplicas())
			}
			return nil
		})
	}
}
