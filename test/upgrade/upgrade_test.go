//go:build upgrade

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
	"pier/test/kit/wait"
	"pier/test/process"
)

// Three nodes of the previous version are replaced one by one, and one goes back halfway. Meanwhile the commands of
// both versions and a common library push. Each version leads the other. The upgraded cluster then uses the new
// features under the same load. After each step all states are equal. At the end, the cluster still exports all
// released metrics, and every node serves every acknowledged image.
func TestRollingUpgrade(t *testing.T) {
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
	wantEveryKind(t, nodes[0])
	wantPreviousMetrics(t, nodes)
	wantEqualStates(t, nodes)

	r := &rollout{t: t, nodes: nodes, robot: robot, programs: []program{previous, current}, pushers: []*pusher{
		newPusher("previous", importWith(t, previous, robot.secret)),
		newPusher("current", importWith(t, current, robot.secret)),
		newPusher("library", robot.push),
	}}
	a, b, c := nodes[0], nodes[1], nodes[2]

	r.step("upgrade the first node", func() { r.replace(a, current) })
	r.step("an old node leads", func() { r.lead(c) })
	r.step("a new node leads", func() { r.lead(a) })
	r.step("upgrade the second node", func() { r.replace(b, current) })
	r.step("the first node goes back", func() { r.replace(a, previous) })
	r.step("upgrade the first node again", func() { r.replace(a, current) })
	r.step("upgrade the last node", func() { r.replace(c, current) })

	for _, n := range nodes {
		wantEveryKind(t, n)
		wantRecords(t, n, configuredRecords, lastingRecords, expiringRecords)
	}

	backup := t.TempDir()
	r.step("change the replicas and restart a node", func() { r.useClusterSettings(current) })
	r.step("a team manages its namespace", func() { r.useNamespace(current) })
	r.step("scan images", func() { r.useScanner(current, vendor) })
	r.step("make a backup", func() { change(t, b, "", "backup "+backup) })
	wantReleasedMetrics(t, nodes)

	for _, p := range slices.Concat(r.pushers, r.finished) {
		t.Logf("%s has pushed %d images", p.name, len(p.images))
		for tag, id := range p.images {
			for _, n := range nodes {
				must(t, repeat(t.Context(), func(ctx context.Context) error { return robot.pull(ctx, n, tag, id) }))
			}
			events.await(t, tag)
		}
	}

	restored := current.restore(t, backup)
	wantRecords(t, restored, configuredRecords, lastingRecords, teamRecords)
}

// rollout is a cluster with its clients.
type rollout struct {
	t        *testing.T
	nodes    []*process.Node
	robot    login
	programs []program
	pushers  []*pusher
	finished []*pusher // clients that have pushed only once
	granted  []string  // the patterns of the acknowledged grants
}

// step makes a change while all clients push. Then it uses the commands of both versions, and compares the states.
func (r *rollout) step(what string, change func()) {
	r.t.Log(what)
	ctx, cancel := context.WithCancel(r.t.Context())
	var pushes errgroup.Group
	defer func() { cancel(); _ = pushes.Wait() }() // for a change that fails the test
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

// replace restarts a node with another program, as docs/upgrade.md describes. A push must succeed while the node is
// down.
func (r *rollout) replace(n *process.Node, p program) {
	must(r.t, n.Stop())
	meanwhile := newPusher(fmt.Sprint("meanwhile", len(r.finished)), r.robot.push)
	must(r.t, meanwhile.pushNext(r.t.Context(), r.nodes...))
	r.finished = append(r.finished, meanwhile)
	n.SetBinary(p.path)
	must(r.t, n.Start())
	wait.Until(r.t, patience, n.Name+" runs the "+p.version+" version in a healthy cluster", func() error {
		if crashes := n.TakeCrashes(); len(crashes) > 0 {
			r.t.Fatal(crashes)
		}
		if err := n.CheckReady(r.t.Context()); err != nil {
			return err
		}
		s, err := client.GetStatus.Do(r.t.Context(), control(n), client.None{})
		replaced := func(m client.NodeStatus) bool { return m.Name == n.Name && m.Version == p.version }
		if err == nil && (!s.Healthy || !slices.ContainsFunc(s.Nodes, replaced)) {
			return fmt.Errorf("the status is %+v", s)
		}
		return err
	})
}

// lead makes a node the leader for at least one whole push. On a busy machine that may take several elections.
func (r *rollout) lead(n *process.Node) {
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
	wait.Until(r.t, patience, n.Name+" leads during a push", func() error {
		before, err := term()
		if err != nil {
			return err
		}
		must(r.t, p.pushNext(ctx, n))
		after, err := term()
		if err == nil && after != before {
			return fmt.Errorf("the term has changed from %d to %d", before, after)
		}
		return err
	})
	r.finished = append(r.finished, p)
}

// useCommands lets a program add a grant through a node, and list all grants so far.
func (r *rollout) useCommands(p program, n *process.Node) {
	run := func(args ...string) (out string) {
		must(r.t, repeat(r.t.Context(), func(ctx context.Context) (err error) {
			out, err = p.run(ctx, r.robot.secret, append(args, "--server", n.URL)...)
			return err
		}))
		return out
	}
	pattern := fmt.Sprintf("project%d/**", len(r.granted))
	run("access", "grant", "alice", "pull", pattern)
	r.granted = append(r.granted, pattern)
	list := run("access", "ls")
	for _, pattern := range r.granted {
		if !strings.Contains(list, pattern) {
			r.t.Fatalf("the %s version lists no grant on %s at %s:\n%s", p.version, pattern, n.Name, list)
		}
	}
}
