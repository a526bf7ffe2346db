package health

import (
	"slices"
	"testing"
)

func TestToleratedFailures(t *testing.T) {
	for _, c := range []struct {
		rule, nodes   string
		pushes, pulls int
	}{
		{"one node tolerates nothing", "a", 0, 0},
		{"two nodes need each other for pushes", "a b", 0, 1},
		{"three nodes tolerate one failure", "a b c", 1, 2},
		{"five nodes tolerate two", "a b c d e", 2, 4},
		{"a dead node uses up the tolerance", "a b c:down", 0, 1},
		{"two dead nodes of three stop pushes", "a b:down c:down", -1, 0},
		{"a node without a vote adds nothing to the majority", "a b c:nonvoter", 0, 2},
		{"a dead nonvoter still counts toward the write quorum", "a b c d:nonvoter,down", 0, 2},
		{"dead cache nodes don't matter", "a b c d:cache,down e:cache,down", 1, 2},
		{"no quorum stops pushes although all nodes answer", "a b c no-quorum", -1, 2},
		{"a stalled leader stops pushes", "a:stalled b c", -1, 2},

		{"a full disk takes no pushes", "a b c:full", 0, 2},
		{"a disk that is low on space takes none", "a b c:low", 0, 2},
		{"a disk that can't write takes none", "a b c:read-only", 0, 2},
		{"a stuck voter doesn't count", "a b c:stuck", 0, 2},
		{"a starting voter doesn't count", "a b c:starting", 0, 2},
		{"a halted node counts as down", "a b c:halted", 0, 1},

		{"a blob is as safe as its replicas", "a b c blob-on=ab", 1, 1},
		{"a lost blob stops pulls", "a b c blob-on=", 1, -1},
		{"a node that can't read the bucket fails pulls", "a b c:lacks-bucket", 1, -1},

		{"one end of a broken link counts as down", "a b:cut=c c", 0, 1},
		{"a link to a dead node isn't broken", "a b:cut=c c:down", 0, 1},
		{"the node with most broken links is blamed", "a:cut=c b:cut=c c", 0, 1},
		{"a node without a vote is blamed first", "a b:cut=d c:cut=d d:cache", 1, 2},
		{"even if it has fewer broken links", "a:cache b:cut=a,cut=c c d e f:cache,cut=b", 0, 2},

		{"a stopping node uses up the tolerance", "a b c:stopping", 0, 1},
		{"an unreadable disk uses it up", "a b c:unreadable", 0, 1},
		{"an unreadable node still votes", "a b c:unreadable quorum=1", 1, 1},
		{"unconfirmed replicas don't count", "a b c:unconfirmed", 1, 1},
		{"a node that can't fetch a blob takes no pushes", "a b c:fetch-stalls blob-on=ab", 0, 1},
		{"nor does one that may lack such a blob", "a b c:fetch-stalls,unconfirmed", 0, 1},
		{"it isn't blamed for a lost blob", "a b c:fetch-stalls blob-on=", 1, -1},
		{"nor for a new blob", "a b c:fetch-stalls new-blob-on=ab", 1, 1},
		{"nor for a blob that it has", "a b c:fetch-stalls blob-on=bc", 1, 1},

		{"stopping nodes are no outage", "a:stopping b:stopping c:stopping", 0, 0},
		{"unreadable disks are no outage", "a:unreadable b:unreadable c:unreadable", 0, 0},
		{"unconfirmed replicas are no outage", "a:unconfirmed b:unconfirmed c:unconfirmed", 1, 0},
		{"stalled downloads are no outage", "a b:fetch-stalls c:fetch-stalls blob-on=a", 0, 0},
		{"a lagging node vouches for no replica", "a b c lagging", 1, 0},
	} {
		if s := summarize(t, c.nodes); s.CanFail != c.pushes || s.LayersCanFail != c.pulls {
			t.Errorf("%s: with %q, pushes tolerate %d failures and layers %d, want %d and %d",
				c.rule, c.nodes, s.CanFail, s.LayersCanFail, c.pushes, c.pulls)
		}
	}
}

func TestPullsNeedAMajorityOfTheVoters(t *testing.T) {
	for _, c := range []struct {
		rule, nodes string
		want        int
	}{
		{"a single node has none to spare", "a", 0},
		{"three nodes tolerate one failure", "a b c", 1},
		{"five nodes tolerate two", "a b c d e", 2},
		{"a dead voter uses one up", "a b c:down", 0},
		{"two dead voters stop pulls", "a b:down c:down", -1},
		{"more dead voters stop them no further", "a b:down c:down d:down e:down", -1},
		{"a node without a vote doesn't help", "a b c d:nonvoter e:nonvoter", 1},
		{"a voter that can't write still vouches", "a b:full,starting c:read-only,starting", 1},
		{"a voter that can write, but doesn't vote, doesn't", "a b c:starting", 0},
		{"the layers can run out first", "a b c blob-on=a", 0},
		{"stopping nodes are no outage", "a:stopping b:stopping c:stopping", 0},
	} {
		if got := summarize(t, c.nodes).PullsCanFail; got != c.want {
			t.Errorf("%s: with %q, pulls tolerate %d failures, want %d", c.rule, c.nodes, got, c.want)
		}
	}
}

func TestOutlookOfZones(t *testing.T) {
	for nodes, want := range map[string][]ZoneOutlook{
		"a b c":                         nil,
		"a:zone=x b:zone=x c:zone=x":    {{"x", false, false, false}},
		"a:zone=y b:zone=y c:zone=x":    {{"x", true, true, true}, {"y", false, false, true}},
		"a:zone=x b:zone=y c:down":      {{"x", false, false, true}, {"y", false, false, true}},
		"a:zone=x b:zone=y c blob-on=a": {{"x", true, false, false}, {"y", true, true, true}},
	} {
		if got := summarize(t, nodes).Zones; !slices.Equal(got, want) {
			t.Errorf("the effect of losing each zone of %q = %v, want %v", nodes, got, want)
		}
	}
}

func TestRoomCountsOnlyNodesThatAnswer(t *testing.T) {
	for nodes, want := range map[string]int64{
		"a b c":                 nodeRoom,
		"a b c:down":            nodeRoom,
		"a b c d replicas=2":    2 * nodeRoom,
		"a:tiebreaker b:cache":  0,
		"a b c:down replicas=1": 2 * nodeRoom,
	} {
		if got := summarize(t, nodes).Room; got != want {
			t.Errorf("the free space of %q = %d, want %d", nodes, got, want)
		}
	}
}
