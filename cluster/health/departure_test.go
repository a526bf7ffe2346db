package health

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"pier/internal/model"
)

// parseDeparture accepts "stop", "drain" or "remove", followed by the letters of the nodes.
func parseDeparture(text string) Departure {
	verb, nodes, _ := strings.Cut(text, " ")
	return Departure{Nodes: ids(nodes), Drains: verb == "drain", Permanent: verb == "remove"}
}

func TestDepartureIsRefusedIfPushesWouldFail(t *testing.T) {
	for _, c := range []struct {
		rule, nodes, departure string
		want                   error
		reason                 string
	}{
		{"one of three may stop", "a b c", "stop c", nil, ""},
		{"two of three may not", "a b c", "stop bc", ErrWouldLoseQuorum, "1 of 3 voters would be left, and a majority is 2"},
		{"half is no majority", "a b c d", "stop cd", ErrWouldLoseQuorum, "2 of 4 voters would be left, and a majority is 3"},
		{"one of two may leave", "a b", "remove b", nil, ""},
		{"a dead node counts", "a b:down c", "stop c", ErrWouldLoseQuorum, "b does not answer"},
		{"a drained node counts as stopped", "a b:drained c", "stop c", ErrWouldLoseQuorum, "b is drained"},
		{"so does a stopping node", "a b:stopping c", "stop c", ErrWouldLoseQuorum, "b is stopping"},
		{"so does one end of a broken link", "a:cut=b b c", "stop c", ErrWouldLoseQuorum, "a can't reach b"},
		{"that end may stop", "a:cut=b b c", "stop b", nil, ""},

		{"pushes need their replicas", "a b:full c", "stop c", ErrWouldStopPushes, "2 replicas, and only 1 node could"},
		{"a drain lowers the write quorum", "a b c quorum=3", "drain c", nil, ""},
		{"a stop doesn't", "a b c quorum=3", "stop c", ErrWouldStopPushes, "3 replicas, and only 2 nodes could"},
		{"cache nodes store nothing", "a:tiebreaker b", "remove b", ErrWouldStopPushes, "too few storage nodes"},
		{
			"pushes need a second zone", "a:zone=x b:zone=x,nonvoter c:zone=y d:tiebreaker,zone=z", "stop c",
			ErrWouldStopPushes, "replicas in two zones",
		},

		{"a dead node may be removed", "a b c:down", "remove c", nil, ""},
		{"even if pushes fail afterwards too", "a b:full c:down", "remove c", nil, ""},
		{"but not if it runs", "a b:full c", "remove c", ErrWouldStopPushes, "b has a full disk"},
		{"nor without a majority", "a b:down c:down", "remove c", ErrWouldLoseQuorum, "b does not answer"},
		{"a drained node isn't in the way", "a b:drained c:down", "remove c", nil, ""},

		{"all must read the bucket", "a b:lacks-bucket c", "stop c", ErrLastReplica, "b can't read the bucket"},
		{"apart from the departing node", "a b c:lacks-bucket", "stop c", nil, ""},
		{"a paused bucket forbids a removal", "a:bucket-paused b c", "remove c", ErrLastReplica, "bucket resume"},
		{"but no stop", "a:bucket-paused b c", "stop c", nil, ""},
	} {
		err := parseStatus(t, c.nodes).CheckPushesWithout(parseDeparture(c.departure))
		if !errors.Is(err, c.want) || !matches(err, c.reason) || IsUnsafe(err) != (c.want != nil) {
			t.Errorf("%s: %s among %q = %v, want %v with the reason %q", c.rule, c.departure, c.nodes, err, c.want, c.reason)
		}
	}
}

func TestStalledDownloadsCountUnlessTheyAreIgnored(t *testing.T) {
	stop := parseDeparture("stop c")

	stalling := parseStatus(t, "a b:fetch-stalls c blob-on=ac")
	if err := stalling.CheckPushesWithout(stop); !errors.Is(err, ErrWouldStopPushes) || !stalling.NeedsCensus() {
		t.Errorf("a stop beside stalled downloads = %v, want ErrWouldStopPushes from a census", err)
	}

	ignoring := stalling.IgnoringStalls()
	if err := ignoring.CheckPushesWithout(stop); err != nil || ignoring.NeedsCensus() {
		t.Errorf("the same stop while stalls are ignored = %v, want approval without a census", err)
	}
}

func TestNewSettingsMustNotStopPushes(t *testing.T) {
	for _, c := range []struct {
		rule, nodes string
		want        error
	}{
		{"three working nodes can store three replicas", "a b c", nil},
		{"two can't", "a b c:down", ErrWouldStopPushes},
		{"pushes that fail anyway are no obstacle", "a b:full c:down", nil},
		{"pushes may work through a node in doubt", "a b:unreadable c:down", ErrWouldStopPushes},
		{"pushes may work through a drained node", "a b:drained c:down d:full quorum=1", ErrWouldStopPushes},
		{"if they work without it, they must continue to", "a b c d:drained e:down replicas=3", nil},
		{"which they can't with two other nodes", "a b c:drained d:tiebreaker e:down replicas=3", ErrWouldStopPushes},
	} {
		s := parseStatus(t, c.nodes)
		if err := s.CheckSettings(model.Replication{Replicas: 3, WriteQuorum: 3}); !errors.Is(err, c.want) {
			t.Errorf("%s: a write quorum of 3 for %q = %v, want %v", c.rule, c.nodes, err, c.want)
		}
	}
}

func TestObstaclesNameTheNodesThatCantTakeOver(t *testing.T) {
	const littleSpace = "b has only 1.0 MiB of free space"

	for nodes, want := range map[string]string{
		"a b z:down":          "",
		"a b:cache,down z":    "",
		"a b:just-fits z":     "",
		"a b:cut=z z:cut=a":   "",
		"a b:tiebreaker,down": "b does not answer",
		"a b:nonvoter,down":   "b does not answer",
		"a b:departing z":     "b is being drained or removed, and counts as stopped",
		"a b:drained z":       "b is drained, and counts as stopped until `pier cluster undrain b`",
		"a b:low z":           littleSpace,
		"a b:displaced z":     littleSpace,
		"a b:overflows z":     littleSpace,
		"a b:fetch-stalls z":  "b makes no progress with the layers that it has to fetch",
	} {
		if got := strings.Join(parseStatus(t, nodes).Obstacles(parseDeparture("stop z")), " | "); got != want {
			t.Errorf("the obstacles to stopping z among %q = %q, want %q", nodes, got, want)
		}
	}
}

func TestOnlyReliableNodesHoldReplicasAfterADeparture(t *testing.T) {
	for nodes, want := range map[string]string{
		"a b c":            "ab",
		"a b:full c":       "ab",
		"a b:down c":       "a",
		"a b:cache c":      "a",
		"a b:drained c":    "a",
		"a b:stopping c":   "a",
		"a b:unreadable c": "a",
	} {
		if got := parseStatus(t, nodes).After(parseDeparture("stop c")).Holders(); !slices.Equal(got, ids(want)) {
			t.Errorf("the holders among %q after c has stopped = %v, want %v", nodes, got, ids(want))
		}
	}
}

func TestLayoutAfterADeparture(t *testing.T) {
	for departure, want := range map[string]int{"stop c": 3, "drain c": 2, "remove c": 2} {
		if got := parseStatus(t, "a b c").After(parseDeparture(departure)).Layout().Replicas(); got != want {
			t.Errorf("the replicas of a blob on three nodes after %s = %d, want %d", departure, got, want)
		}
	}
}

func TestCensusProvesThatAStopKeepsAllBlobs(t *testing.T) {
	for _, c := range []struct {
		nodes       string
		proven      bool
		unconfirmed []string
	}{
		{"a b c", true, nil},
		{"a b c blob-on=a", true, nil},
		{"a b:unconfirmed c", true, nil},
		{"a b c blob-on=c", false, nil},
		{"a b:drained c blob-on=bc", false, nil},
		{"a b c replicas=1", false, nil},
		{"a:unconfirmed b:unconfirmed c:unconfirmed", false, []string{"a", "b"}},
	} {
		s := parseStatus(t, c.nodes)
		proven, unconfirmed := s.After(parseDeparture("stop c")).KeepsAllBlobs(s.Census)
		if proven != c.proven || !slices.Equal(unconfirmed, c.unconfirmed) {
			t.Errorf("stopping c among %q: proven = %t, unconfirmed = %v; want %t, %v",
				c.nodes, proven, unconfirmed, c.proven, c.unconfirmed)
		}
	}
}
