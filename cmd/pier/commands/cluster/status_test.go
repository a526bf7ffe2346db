package cluster

import (
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/model"
)

// Without a quorum, the status must advise a recovery only if nodes are down. If all are alive, the cluster may just
// have started and not yet elected a leader.
func TestStatusAdvisesRecoveryOnlyIfNodesAreDown(t *testing.T) {
	for state, want := range map[string]bool{"alive": false, "dead": true} {
		var out strings.Builder
		writeStatus(t, &out, client.Status{Nodes: []client.NodeStatus{{State: "alive"}, {State: state}}})
		if got := strings.Contains(out.String(), model.MajorityRemedy); got != want {
			t.Errorf("with a node that is %s, the status advises recovery: %t, want %t:\n%s", state, got, want, &out)
		}
	}
}

func TestStatusNamesVotersThatDoNotVote(t *testing.T) {
	var out strings.Builder
	writeStatus(t, &out, client.Status{Nodes: []client.NodeStatus{{Name: "a"}, {Name: "b", NotVoting: "its log is lost"}}})
	got := out.String()
	if !strings.Contains(got, "\nb does not vote: its log is lost\n") || strings.Contains(got, "a does") {
		t.Errorf("the status should name only b as not voting, but is:\n%s", got)
	}
}

func TestStatusPrintsCapacityZonesAndMissingNodes(t *testing.T) {
	nodes := []client.NodeStatus{{Name: "n1", Capacity: 1 << 30}, {Name: "n2", Capacity: 1 << 30}}
	plain := client.Status{Quorum: true, TakesPushes: true, LayersCanFail: 1, Replicas: 2, Room: 1 << 20, Nodes: nodes}
	zoned := plain
	zoned.WriteQuorum, zoned.Copying = 1, &client.Copying{Missing: 3, MissingBytes: 2048, Surplus: 4, Percent: 70}
	zoned.Zones = []client.ZoneStatus{{Name: "far", Nodes: 1, PullsSurvive: true}}
	zoned.Nodes = append(nodes, client.NodeStatus{
		Name: "n3", Zone: "far", Role: "nonvoter", NeverVotes: true, Displaced: 5,
	})

	for _, c := range []struct {
		status client.Status
		want   []string // A leading ! marks a text that must be absent.
	}{
		{plain, []string{
			"and 0 before pulls stop\nwith `pier cluster serve-stale`, 1 can fail before pulls stop\n",
			"\nspace for 1.0 MiB more, with 2 replicas of each layer\n\nNAME",
			"!CAPACITY",
		}},
		{zoned, []string{
			"may not survive", "70% in place, 3 to fetch (2.0 KiB), 4 to hand over", "keep 5 blobs for n3",
			"far   1      cache     pushes STOP, pulls work", "far   n3    never votes",
			"-     n1",
		}},
		{client.Status{Quorum: true, RefusesPushes: true, MissingNodes: 1, Nodes: nodes}, []string{"refused: add 1 node "}},
		{client.Status{LacksLayers: true, MissingNodes: 2, Nodes: nodes}, []string{"may fail", "add 2 nodes", "!pulls work"}},
	} {
		var out strings.Builder
		writeStatus(t, &out, c.status)

		for _, want := range c.want {
			if text, absent := strings.CutPrefix(want, "!"); strings.Contains(out.String(), text) == absent {
				t.Errorf("the status doesn't satisfy %q (a leading ! means absent):\n%s", want, &out)
			}
		}
	}
}

func TestStatusLineExplainsEffectsOfLostQuorum(t *testing.T) {
	stale := []client.NodeStatus{{Name: "n1", ServesStale: true}}

	for want, status := range map[string]client.Status{
		"pushes fail":           {},
		"pushes and pulls fail": {RefusesPulls: true},
		"pulls work but tags may be old, and pushes fail": {Name: "n1", Nodes: stale},
		"tags may be old, and pushes fail":                {Name: "n1", Nodes: stale, LacksLayers: true},
	} {
		if got := describeHealth(status); got != "NO QUORUM, term 0: "+want {
			t.Errorf("the status line = %q, want NO QUORUM and %q", got, want)
		}
	}
}

func writeStatus(t *testing.T, to io.Writer, status client.Status) {
	t.Helper()

	out := cli.Output{Cmd: &cobra.Command{}}
	out.Cmd.SetOut(to)
	if err := out.Print(status, func(w io.Writer) { printStatus(w, status) }); err != nil {
		t.Fatal(err)
	}
}

func TestStatusWithACriticalFindingDoesNotSayThatAnythingWorks(t *testing.T) {
	status := client.Status{Quorum: true, Healthy: true, TakesPushes: true, HasCriticalFinding: true}
	status.Zones = []client.ZoneStatus{{Name: "east", PushesSurvive: true, PullsSurvive: true}}
	for _, name := range []string{"a", "b", "c"} {
		status.Nodes = append(status.Nodes, client.NodeStatus{Name: name, State: "alive"})
		status.Findings = append(status.Findings, client.Finding{Node: name, Message: "the certificate expired"})
	}

	var out strings.Builder
	writeStatus(t, &out, status)

	if want := "pushes or pulls fail\n  - a, b, c: the certificate expired\n"; !strings.Contains(out.String(), want) {
		t.Errorf("the status lacks %q:\n%s", want, &out)
	}
	for _, claim := range []string{"healthy", "work", "can fail"} {
		if strings.Contains(out.String(), claim) {
			t.Errorf("the status says %q during an outage:\n%s", claim, &out)
		}
	}
}
