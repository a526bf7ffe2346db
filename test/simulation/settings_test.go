package simulation

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/test/kit/harness"
)

// anyStorageNode returns a random node that isn't a cache. It may be down.
func (s *simulation) anyStorageNode() *node { return pick(s, filter(s.nodes, (*node).stores)) }

// wantedReplicas returns how many replicas each blob has in a healthy cluster.
func (s *simulation) wantedReplicas() int {
	if s.settings.Replicas == 0 {
		return len(filter(s.nodes, (*node).stores))
	}
	return s.settings.Replicas
}

// writeQuorum returns how many replicas a push must wait for. It counts only the nodes that are certain to be members.
func (s *simulation) writeQuorum() int {
	members := len(filter(s.nodes, func(x *node) bool { return x.stores() && !x.departed })) - s.lostDisks
	majority := min(members, s.wantedReplicas())/2 + 1

	return max(minWriteQuorum, cmp.Or(s.settings.WriteQuorum, majority))
}

// pushWithTooFewDisks fills so many disks that the others form no write quorum. A push must not be acknowledged with
// fewer replicas than the settings require.
func pushWithTooFewDisks(s *simulation) bool {
	settings := s.settings
	stricter := client.Replication{Replicas: 0, WriteQuorum: pick(s, []int{0, 3})}
	s.mustSetReplication(stricter)
	s.heal()

	nodes := shuffled(s, filter(s.nodes, (*node).stores))
	for _, x := range nodes[s.writeQuorum()-1:] {
		s.exhaustDisk(x)
	}
	s.hub.cached = nil
	_ = s.push(nodes[0], s.nextImage())

	s.heal()
	s.mustSetReplication(settings)
	return true
}

// pushToOneZone fills all disks outside a zone that has two nodes. If the cluster has three zones, or would survive
// the loss of that zone, a push must not be acknowledged until another zone has the image.
func pushToOneZone(s *simulation) bool {
	if len(filter(s.nodes, (*node).mayLead)) < 4 {
		return false
	}

	inside := s.nodes[:2]
	for _, x := range filter(inside, func(x *node) bool { return x.zone() != "a" }) {
		s.restartWith(x, "--zone=a")
		s.heal()
	}

	isOutside := func(x *node) bool { return x.zone() != "a" }
	voters := s.voters()
	hasThreeZones := countZones(filter(s.nodes, (*node).stores)) >= 3
	if !hasThreeZones && 2*len(filter(voters, isOutside)) <= len(voters) {
		return false
	}

	outside := filter(s.nodes, isOutside)
	for _, x := range outside {
		s.exhaustDisk(x)
	}
	s.sleep(pick(s, []time.Duration{0, noticeTime}))

	// While the leader promotes one node after another, the zone can briefly have half of the votes.
	img := s.nextImage()
	if s.push(inside[0], img) == nil && (hasThreeZones || len(s.voters()) == len(voters)) {
		s.checkReplicas(img, outside, 1, "outside zone a when its push was acknowledged")
	}
	return true
}

// changeZone moves a node to another zone, which moves blobs and votes.
func changeZone(s *simulation) bool {
	s.restartWith(s.anyStorageNode(), "--zone="+pick(s, []string{"a", "b", "c"}))
	return true
}

// changeCapacity makes a node hold nearly all or nearly none of the blobs. Its disk may fill up before they move.
func changeCapacity(s *simulation) bool {
	x := s.anyStorageNode()
	s.restartWith(x, "--capacity="+pick(s, []string{"1MiB", "1GiB"}))

	if s.oneIn(2) {
		s.exhaustDisk(x)
	}
	s.sleep(3 * time.Second)
	return true
}

// anyReplicas returns a random value for the replicas setting other than the current one. 0 means all nodes.
func (s *simulation) anyReplicas(current int) int {
	return pick(s, filter([]int{0, 2, 3}, func(replicas int) bool { return replicas != current }))
}

// setReplication changes the settings online. The following steps run while the blobs move.
func setReplication(s *simulation) bool {
	s.heal()
	s.mustSetReplication(client.Replication{
		Replicas:    s.anyReplicas(s.settings.Replicas),
		WriteQuorum: pick(s, []int{0, minWriteQuorum}),
	})
	return true
}

// mustSetReplication changes the replication settings of the cluster and of the model.
func (s *simulation) mustSetReplication(settings client.Replication) {
	request := client.ReplicationRequest{Replicas: &settings.Replicas, WriteQuorum: &settings.WriteQuorum}
	s.require(retryTimeout, "a healthy cluster refuses valid settings", func() error {
		return call(s, s.anyNode(), client.SetReplication, request)
	})
	s.settings = settings
}

// changeFlagEverywhere restarts one node after another with a new value of --replicas, as the Helm chart does.
func changeFlagEverywhere(s *simulation) bool {
	s.heal()
	s.replicasFlag = s.anyReplicas(s.replicasFlag)

	for _, x := range shuffled(s, s.nodes) {
		s.restartWith(x, fmt.Sprint("--replicas=", s.replicasFlag))
		s.awaitRestartProbes(x)
	}

	s.settings.Replicas = s.replicasFlag
	s.checkSettings()
	return true
}

// keepOneReplicaOfDamagedBlob damages all replicas of a blob but one, and lowers the setting to one replica for a
// while. The replica that remains must be intact.
func keepOneReplicaOfDamagedBlob(s *simulation) bool {
	s.heal()
	if slices.ContainsFunc(s.nodes, (*node).isThrottled) {
		// Skip the operation, because pushing the large image would time out with throttled replication.
		return false
	}

	// Use a layer above 1 MiB, because nodes verify smaller blobs whenever they count replicas.
	const size = 1<<20 + 1
	img := harness.NewImage(s.newName("team/large"), "latest", size)
	s.require(retryTimeout, "pushes fail in a healthy cluster", func() error { return s.push(s.anyNode(), img) })
	s.heal()

	layer := layerOf(img)
	holdsLayer := func(x *node) bool { return x.Holds(layer) }
	isIntact := func(x *node) bool {
		content, err := os.ReadFile(x.BlobPath(layer))
		return err == nil && digest.FromBytes(content) == layer
	}

	for _, x := range shuffled(s, filter(s.nodes, holdsLayer))[1:] {
		s.notef("the disk of %s damages the layer", x)
		s.cluster.Must(os.WriteFile(x.BlobPath(layer), make([]byte, size), 0o600))
	}

	settings := s.settings
	s.mustSetReplication(client.Replication{Replicas: 1})
	s.heal()
	if !slices.ContainsFunc(filter(s.nodes, holdsLayer), isIntact) {
		s.failf("no intact replica of %s is left after lowering replicas to 1, want the intact one kept", nameOf(img))
	}

	// Purge the image, because the other checks assume that every blob file is intact.
	s.require(retryTimeout, "a healthy cluster refuses a purge", func() error { return s.purge(s.anyNode(), img) })
	s.mustSetReplication(settings)
	s.heal()
	return true
}

// startWithContradictingFlag restarts one node with --replicas=1. Pushes through that node must still wait for the
// cluster's write quorum.
func startWithContradictingFlag(s *simulation) bool {
	x := s.nodes[1] // always the same node, because the flag would change the setting once all nodes had it
	flags := x.Flags
	s.restartWith(x, "--replicas=1 --write-quorum=1")
	x.Flags = flags

	return s.retry(3*time.Second, func() error { return s.push(x, s.nextImage()) }) == nil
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

			quorum := cmp.Or(s.settings.WriteQuorum, status.Replicas/2+1)
			if status.WriteQuorum != quorum {
				return fmt.Errorf("%s has a write quorum of %d instead of %d", x, status.WriteQuorum, quorum)
			}
			return nil
		})
	}
}
