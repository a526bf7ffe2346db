package simulation

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"pier/api/client"
	"pier/cluster"
	"pier/cluster/transport"
	"pier/cmd/pier/config"
	"pier/cmd/pier/repair"
	"pier/fsm"
	"pier/internal/model"
	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
)

const (
	// diskSize must exceed the free space that a compaction insists on.
	diskSize    = 128 << 20
	repairDelay = 15 * time.Second
	// healTimeout is longer than Pier's longest backoff between two attempts to copy or release a blob.
	healTimeout = 7 * time.Minute

	// shortLog is how many entries the Raft log keeps in most seeds.
	shortLog = 16
	// longLog is the initial length of the Raft log in seeds that don't truncate it. It exceeds what a leader sends in one
	// request.
	longLog = 2 * model.MaxAppend
	// tailedSize is the minimum size of an upload that nodes replicate while it is still arriving.
	tailedSize = largeLayer / 4

	nonVoter        = " --voter=false"
	cacheOnly       = " --capacity=0"
	slowReplication = " --replication-rate=96KiB"
)

// topology describes a cluster's initial nodes and replica count.
type topology struct {
	name     string
	replicas int
	nodes    []string // the flags of each node
}

var topologies = []topology{
	{"three equal nodes", 0, []string{"", "", ""}},
	{"five nodes that share the blobs", 2, []string{"", "", "", "", ""}},
	{"three racks and a cache", 3, []string{"--zone=a", "--zone=b", "--zone=c", "--zone=office" + cacheOnly + nonVoter}},
	{"unequal racks", 2, []string{"--zone=a", "--zone=a", "--zone=b", "--zone=c"}},
	{"a main site and a second site", 3, []string{"--zone=a", "--zone=a", "--zone=a", "--zone=b" + nonVoter}},
	{"five nodes in three zones", 3, []string{"--zone=a", "--zone=a", "--zone=b", "--zone=b", "--zone=c"}},
}

// node is a cluster node, together with the faults that the simulation has injected into it.
type node struct {
	*harness.Node
	registry *harness.Client // may push to and pull from all repositories
	patient  *harness.Client // is like registry, but waits much longer for a response
	bucket   *fakes3.Gateway // nil before the round with a bucket
	full     bool
	departed bool // it may have left the cluster, or have been removed

	justifiedAlarms int // how many of its stateAlarms the simulation has caused
}

func (x *node) String() string    { return x.Name }
func (x *node) isDown() bool      { return !x.Running() }
func (x *node) stores() bool      { return !strings.Contains(x.Flags, cacheOnly) }
func (x *node) isThrottled() bool { return strings.Contains(x.Flags, slowReplication) }
func (x *node) mayLead() bool     { return !strings.Contains(x.Flags, nonVoter) }

// zone returns the node's zone. A node without the flag is a zone of its own.
func (x *node) zone() string {
	zone := x.Name
	for flag := range strings.FieldsSeq(x.Flags) {
		if value, found := strings.CutPrefix(flag, "--zone="); found {
			zone = value
		}
	}
	return zone
}

// secretFile returns the path of a node's own copy of the cluster secret, which outlives its disk.
func secretFile(x *harness.Node) string { return x.Dir + ".secret" }

func (s *simulation) startCluster(shape topology) {
	common := fmt.Sprint("--ui=false --replicas=", shape.replicas)
	if s.oneIn(2) {
		common += slowReplication
	}
	s.notef("%s: %s %q", shape.name, common, shape.nodes)
	s.settings.Replicas = shape.replicas
	s.replicasFlag = shape.replicas

	level := fsm.Level
	if s.oneIn(4) {
		level = pick(s, []int{fsm.MinLevel - 1, fsm.Level - 1})
		s.notef("the nodes claim to run a version with command level %d", level)
	}

	secrets := transport.Secrets{transport.NewSecret()}
	configure := func(x *harness.Node, cfg *config.Config) {
		cfg.RepairDelay = repairDelay
		cfg.AccessLog = false
		cfg.Access.TokenTTL = tokenLifetime
		cfg.ClusterSecretFile = secretFile(x)

		isFirstStart := len(s.nodes) < len(shape.nodes)
		if isFirstStart {
			x.Flags = common + " " + shape.nodes[len(s.nodes)]
			x.Level = level
			x.Disk.Resize(diskSize)
			s.must("save the secret", transport.SaveSecrets(secretFile(x), secrets))

			// Every other node checks its state file in the background after a clean stop, however small the file is.
			if len(s.nodes)%2 == 0 {
				x.DeferCheckSize = 1
			}

			s.nodes = append(s.nodes, &node{Node: x})
		}
	}

	options := harness.Options{Configure: configure, Hour: hour, LargeLayer: tailedSize}
	s.truncatesLog = !s.oneIn(3)
	if s.truncatesLog {
		options.TrailingLogs = shortLog
	}
	s.cluster = harness.StartWith(quietTest{s.t, s.report}, len(shape.nodes), options)
}

// growLog appends entries to the Raft log that leave the registry as it is.
func (s *simulation) growLog(entries int) {
	leader := s.leader()
	command, err := fsm.Encode(fsm.CommandID{}, fsm.SetSetting{Key: "filler", Value: "for the log"})
	s.cluster.Must(err)

	var proposals sync.WaitGroup
	for range entries {
		proposals.Go(func() {
			if _, _, err := leader.Cluster().Append(s.t.Context(), command); err != nil {
				s.failf("appending to the Raft log failed although a majority is up: %v", err)
			}
		})
	}
	proposals.Wait()
}

// serve starts a server outside the cluster, and returns its URL.
func (s *simulation) serve(name string, handler http.Handler) string {
	listener, err := s.cluster.Net.Of(name).Listen(s.cluster.Net.Address())
	s.cluster.Must(err)

	server := &http.Server{Handler: handler}
	go func() { _ = server.Serve(listener) }()
	s.t.Cleanup(func() { _ = server.Close() })
	return "http://" + listener.Addr().String()
}

func (s *simulation) running() []*node { return filter(s.nodes, (*node).Running) }

// anyNode returns a random running node. If all nodes are down, it starts one.
func (s *simulation) anyNode() *node {
	if len(s.running()) == 0 {
		s.boot(pick(s, s.nodes))
	}
	return pick(s, s.running())
}

// anyFollower returns a random running node other than the leader.
func (s *simulation) anyFollower() *node { return pick(s, without(s.running(), s.leader())) }

// voters returns the nodes that vote in a healthy cluster.
func (s *simulation) voters() []*node {
	return filter(s.nodes, func(x *node) bool { return x.Cluster().Role() != "nonvoter" })
}

func without(nodes []*node, excluded ...*node) []*node {
	return filter(nodes, func(x *node) bool { return !slices.Contains(excluded, x) })
}

// boot starts those of the nodes that are down. A node that is no longer a member rejoins, as the manual advises.
func (s *simulation) boot(nodes ...*node) {
	for _, x := range filter(nodes, (*node).isDown) {
		s.notef("%s starts", x)
		err := x.TryStart()
		if errors.Is(err, cluster.ErrLeft) {
			s.notef("%s is no longer a member, and rejoins", x)
			s.cluster.Must(repair.Rejoin(x.Dir))
			err = x.TryStart()
		}
		s.cluster.Must(err)
	}
}

// stop shuts a node down gracefully.
func (s *simulation) stop(x *node) {
	if x.Running() {
		s.notef("%s stops", x)
		x.Stop()
	}
}

// restartWith restarts a node with additional flags, which it keeps.
func (s *simulation) restartWith(x *node, flags string) {
	s.stop(x)
	s.notef("%s gets %s", x, strings.TrimSpace(flags))
	x.Flags += " " + flags
	s.boot(x)
}

// crash kills nodes at the same instant.
func (s *simulation) crash(nodes ...*node) {
	var crashes sync.WaitGroup
	for _, x := range filter(nodes, (*node).Running) {
		s.notef("%s crashes", x)
		crashes.Go(x.Kill)
	}
	crashes.Wait()
}

// destroy kills nodes and erases their disks.
func (s *simulation) destroy(nodes ...*node) {
	s.crash(nodes...)
	for _, x := range nodes {
		s.notef("%s loses its disk", x)
		x.Wipe()
		s.lostDisks++
	}
}

// restartExitedNodes restarts the nodes that have exited by themselves, as systemd would.
func (s *simulation) restartExitedNodes() {
	for _, x := range s.running() {
		if x.Ended() {
			s.notef("%s has exited", x)
			s.boot(x)
		}
	}
}

// heal ends all faults, and waits until the cluster is healthy and has exactly one member for each machine.
func (s *simulation) heal() {
	s.notef("all faults end")
	s.cluster.Net.Heal()
	s.hub.Fail(nil)
	freeDisks(s)
	s.boot(s.nodes...)

	s.require(healTimeout, "the cluster doesn't heal", func() error {
		s.restartExitedNodes()
		return s.undrainAndCheckHealth()
	})

	s.notef("the cluster is healthy")
	s.lostDisks = 0
	s.healedInStep = s.step
	for _, x := range s.nodes {
		x.departed = false
	}
}

// undrainAndCheckHealth undrains a drained node, if any, and returns an error until the cluster has fully recovered.
func (s *simulation) undrainAndCheckHealth() error {
	via := s.nodes[0]
	status, err := query(via, client.GetStatus, client.None{})
	if err != nil {
		return err
	}

	for _, member := range status.Nodes {
		if member.Draining {
			err := call(s, via, client.DrainNode, client.DrainRequest{Node: member.ID, End: true})
			return errors.Join(fmt.Errorf("%s is drained", member.Name), err)
		}
		if member.State == "alive" && member.AppliedIndex != status.Nodes[0].AppliedIndex {
			return fmt.Errorf("the nodes have applied different parts of the log: %s", summarizeStatus(status))
		}
	}

	if !status.Healthy || status.Copying != nil || len(status.Nodes) != len(s.nodes) {
		return errors.New(summarizeStatus(status))
	}
	return nil
}

// summarizeStatus summarizes a status in one line.
func summarizeStatus(status client.Status) string {
	var members []string
	for _, member := range status.Nodes {
		members = append(members, member.Name+" "+member.State+" "+member.Role)
	}

	text := fmt.Sprintf("healthy=%t can_fail=%d layers_can_fail=%d (%s)",
		status.Healthy, status.CanFail, status.LayersCanFail, strings.Join(members, ", "))
	if len(status.Problems) > 0 {
		text += fmt.Sprintf(" problems=%q", status.Problems)
	}
	if status.Copying != nil {
		text += fmt.Sprintf(" copying=%+v", *status.Copying)
	}
	return text
}
