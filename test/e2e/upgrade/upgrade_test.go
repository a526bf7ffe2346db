//go:build e2e

package upgrade

import (
	"context"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"pier/api/client"
	"pier/test/kit/ports"
	"pier/test/kit/process"
	"pier/test/kit/wait"
)

// Three nodes of the previous version are upgraded one by one, rolled back, and upgraded again. Meanwhile,
// `pier import` of both versions and go-containerregistry keep pushing. A node of each version takes a turn as the
// leader. After each step, all nodes must have the same state. At the end, the cluster still exports all released
// metrics, and every node serves every acknowledged image. Until the upgrade is finalized, the previous version
// restores the backups of the current one.
func TestRollingUpgradeKeepsImagesAndEqualStates(t *testing.T) {
	previous, current := buildPrevious(t), buildCurrent(t)
	events := &receiver{}
	server := httptest.NewServer(events)
	t.Cleanup(server.Close)

	var hosts []process.Host
	for _, zone := range []string{"north", "south", "west"} {
		hosts = append(hosts, process.Host{
			Listen: ports.Address(t), ClusterListen: ports.Address(t), Args: []string{"--zone", zone},
		})
	}
	nodes := previous.start(t, t.TempDir(), len(hosts), hosts...).Nodes

	robot := login{"ci", configure(t, nodes[0], server.URL)}
	createRecords(t, nodes[0], robot)
	vendor := mirrorImage(t, nodes[0])

	r := &rollout{t: t, nodes: nodes, robot: robot, programs: []program{previous, current}, pushers: []*pusher{
		newPusher("previous", importWith(t, previous, robot.secret)),
		newPusher("current", importWith(t, current, robot.secret)),
		newPusher("library", robot.push),
	}}
	a, b, c := nodes[0], nodes[1], nodes[2]

	r.useNamespace(previous)
	r.useScanner(previous, vendor)
	createLevel4Records(t, a)
	createLevel5Records(t, a, robot)
	wantEveryKind(t, a)
	wantPreviousMetrics(t, append(nodes, previous.startWithWaitingUpload(t), previous.startWithoutQuorum(t)))

	untagged := createUntaggedImages(t, a, robot)

	r.step("upgrade the first node", func() { r.replace(a, current) })
	r.step("an old node leads", func() { r.makeLeader(c) })
	r.step("a new node leads", func() { r.makeLeader(a) })
	wantPullsOfAllNodes(t, a)
	r.step("upgrade the second node", func() { r.replace(b, current) })
	r.step("upgrade the last node", func() { r.replace(c, current) })
	wantPendingUpgrade(t, a)
	untagged.wantScheduled(a)
	r.step("use the features of the previous version", func() { usePreviousFeatures(t, a) })
	r.step("change the replicas and restart a node", func() { r.useClusterSettings(current) })

	r.step("roll all nodes back", func() { r.replaceAll(previous) })
	untagged.wantScheduled(b)
	r.step("upgrade all nodes again", func() { r.replaceAll(current) })
	wantPendingUpgrade(t, b)

	backup := t.TempDir()
	r.step("make a backup", func() { change(t, b, "", "backup create "+backup) })
	r.step("finalize the upgrade", func() { change(t, c, "", "cluster finalize") })
	wantNothingToFinalize(t, a)
	r.step("collect garbage", func() { untagged.wantKept(nodes) })
	wantRecords(t, a, map[string]string{"cluster status": "agreed"})

	for _, n := range nodes {
		wantEveryKind(t, n)
		wantRecords(t, n, configuredRecords, lastingRecords, expiringRecords, teamRecords, gateRecords)
		wantRecords(t, n, level4Records, level5Records)
		wantNoAlarm(t, n)
	}

	r.step("scan images again", func() { r.useScanner(current, vendor) })
	wantReleasedMetrics(t, append(nodes, current.startWithWaitingUpload(t), current.startWithoutQuorum(t)))

	for _, p := range slices.Concat(r.pushers, r.finished) {
		t.Logf("%s has pushed %d images", p.name, len(p.images))
		for tag, id := range p.images {
			for _, n := range nodes {
				must(t, repeat(t.Context(), func(ctx context.Context) error { return robot.pull(ctx, n, tag, id) }))
			}
			events.await(t, tag)
		}
	}

	for _, p := range r.programs {
		wantRecords(t, p.restore(t, backup),
			configuredRecords, lastingRecords, teamRecords, gateRecords, level4Records, level5Records)
	}
	wantLockedOut(t, a, previous)
}

// wantNothingToFinalize checks that the cluster is healthy, and that its status doesn't ask for finalization.
func wantNothingToFinalize(t *testing.T, n *process.Node) {
	t.Helper()
	wantRecords(t, n, map[string]string{"cluster status": "healthy"})

	if said := fmt.Sprint(n.Pier(t.Context(), "cluster", "status")); strings.Contains(said, "finalize") {
		t.Errorf("pier cluster status printed %q, want no pending upgrade", said)
	}
}

// wantPendingUpgrade checks that the cluster is healthy, and that both the status and the doctor ask for finalization.
// The doctor's exit code isn't checked, because the test's identity provider is unreachable.
func wantPendingUpgrade(t *testing.T, n *process.Node) {
	t.Helper()
	wantRecords(t, n, map[string]string{"cluster status": "healthy finalize"})

	if said := fmt.Sprint(n.Pier(t.Context(), "doctor")); !strings.Contains(said, "pier cluster finalize") {
		t.Errorf("pier doctor printed %q, want it to suggest pier cluster finalize", said)
	}

	preview := fmt.Sprint(n.Pier(t.Context(), "cluster", "finalize", "--dry-run"))
	if !strings.Contains(preview, "backup jobs") {
		t.Errorf("the preview of the finalization = %q, want it to mention backup jobs", preview)
	}
}

// wantNoAlarm checks that a node has never reported that its state is damaged or has diverged.
func wantNoAlarm(t *testing.T, n *process.Node) {
	t.Helper()

	if alarm := n.StateAlarm(); alarm != "" {
		t.Errorf("%s reported a damaged or diverged state: %s; want no such report", n.Name, alarm)
	}
}

// rollout is a cluster during a rolling upgrade, together with the clients that push to it.
type rollout struct {
	t        *testing.T
	nodes    []*process.Node
	robot    login
	programs []program
	pushers  []*pusher
	finished []*pusher // clients that have pushed only once
	granted  []string  // the patterns of the acknowledged grants
}

// step calls change while all clients push. Then it runs commands of the previous and the current version, and checks
// that all nodes have the same state.
func (r *rollout) step(what string, change func()) {
	r.t.Log(what)
	ctx, cancel := context.WithCancel(r.t.Context())
	var pushes errgroup.Group
	// Stop the clients even if change fails the test.
	defer func() { cancel(); _ = pushes.Wait() }()
	done := make(chan struct{})
	for _, p := range r.pushers {
		pushes.Go(func() error { return p.run(ctx, r.nodes, done) })
	}
	change()
	close(done)
	must(r.t, pushes.Wait())
	wantEqualStates(r.t, r.nodes)
	for _, n := range r.nodes {
		for _, p := range r.programs {
			r.useCommands(p, n)
		}
	}
}

// replace restarts node n with the pier binary p, as docs/upgrade.md describes. A push must succeed while the node is
// down.
func (r *rollout) replace(n *process.Node, p program) {
	must(r.t, n.Stop())

	meanwhile := newPusher(fmt.Sprint("meanwhile", len(r.finished)), r.robot.push)
	must(r.t, meanwhile.pushNext(r.t.Context(), r.nodes...))
	r.finished = append(r.finished, meanwhile)

	n.SetBinary(p.path)
	must(r.t, n.Start())

	wait.Until(r.t, waitTimeout, n.Name+" runs the "+p.version+" version in a healthy cluster", func() error {
		if crashes := n.TakeCrashes(); len(crashes) > 0 {
			r.t.Fatalf("%s crashed with the %s version: %v", n.Name, p.version, crashes)
		}
		if err := n.CheckReady(r.t.Context()); err != nil {
			return err
		}

		s, err := client.GetStatus.Do(r.t.Context(), control(n), client.None{})
		replaced := func(m client.NodeStatus) bool { return m.Name == n.Name && m.Version == p.version }
		if err == nil && (!s.Healthy || !slices.ContainsFunc(s.Nodes, replaced)) {
			return fmt.Errorf("status = %+v, want a healthy cluster in which %s runs the %s version", s, n.Name, p.version)
		}
		return err
	})
}

func (r *rollout) replaceAll(p program) {
	for _, n := range r.nodes {
		r.replace(n, p)
	}
}

// wantLockedOut checks that an old version refuses a node's data directory, and then starts the node again.
func wantLockedOut(t *testing.T, n *process.Node, old program) {
	must(t, n.Stop())

	_, err := old.run(t.Context(), "", "serve", "--data-dir", n.DataDir, "--listen", "127.0.0.1:0")
	wantProblem(t, "start the old version", err, "a newer version of pier has written this state")

	must(t, n.Start())
}

// makeLeader makes a node the leader for at least one whole push. On a busy machine that may take several elections.
func (r *rollout) makeLeader(n *process.Node) {
	ctx := r.t.Context()

	term := func() (uint64, error) {
		s, err := client.GetStatus.Do(ctx, control(n), client.None{})
		leads := func(m client.NodeStatus) bool { return m.Name == n.Name && m.ID == s.Leader }
		if err == nil && !slices.ContainsFunc(s.Nodes, leads) {
			_, err = n.Pier(ctx, "cluster", "transfer", n.Name)
			return 0, fmt.Errorf("%s is not the leader (transfer: %v)", n.Name, err)
		}
		return s.Term, err
	}

	p := newPusher("leader-"+n.Name, r.robot.push)
	wait.Until(r.t, waitTimeout, n.Name+" leads during a push", func() error {
		before, err := term()
		if err != nil {
			return err
		}

		must(r.t, p.pushNext(ctx, n))
		after, err := term()
		if err == nil && after != before {
			return fmt.Errorf("the Raft term changed from %d to %d during the push, want no election", before, after)
		}
		return err
	})

	r.finished = append(r.finished, p)
}

// useCommands checks that the pier binary p can preview a purge, add a grant, and list all earlier grants through node
// n.
func (r *rollout) useCommands(p program, n *process.Node) {
	run := func(args ...string) (out string) {
		must(r.t, repeat(r.t.Context(), func(ctx context.Context) (err error) {
			out, err = p.run(ctx, r.robot.secret, append(args, "--server", n.URL)...)
			return err
		}))
		return out
	}

	image := fmt.Sprintf("preview/app:%d", len(r.granted))
	must(r.t, repeat(r.t.Context(), func(ctx context.Context) error { return r.robot.pushNew(ctx, n, image) }))
	preview := run("image", "rm", "--purge", "--dry-run", image)
	if !strings.Contains(preview, "1 image would be removed") {
		r.t.Fatalf("the %s version's preview of a purge at %s doesn't say that 1 image would be removed:\n%s",
			p.version, n.Name, preview)
	}

	pattern := fmt.Sprintf("project%d/**", len(r.granted))
	run("access", "grant", "alice", "pull", pattern)
	r.granted = append(r.granted, pattern)

	list := run("access", "ls")
	for _, pattern := range r.granted {
		if !strings.Contains(list, pattern) {
			r.t.Fatalf("the %s version lists no grant on %s at %s, although adding it succeeded:\n%s",
				p.version, pattern, n.Name, list)
		}
	}
}
