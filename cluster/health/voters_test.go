package health

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/internal/model"
	"pier/internal/peerstats"
)

// up describes a member that is alive and has caught up.
func up(id model.NodeID, voter bool) Observation {
	return Observation{
		ID: id, Voter: voter, Alive: true, AliveFor: time.Minute, CaughtUp: true, Recorded: true,
		Address: string(id) + ":7000",
	}
}

// down describes a member that has been dead for the given time.
func down(id model.NodeID, voter bool, dead time.Duration) Observation {
	return Observation{ID: id, Voter: voter, DeadFor: dead, Recorded: true, Address: string(id) + ":7000"}
}

func aliveFor(d time.Duration, m Observation) Observation { m.AliveFor = d; return m }
func behind(m Observation) Observation                    { m.CaughtUp = false; return m }
func draining(m Observation) Observation                  { m.Draining = true; return m }
func away(m Observation) Observation                      { m.Away = true; return m }
func unrecorded(m Observation) Observation                { m.Recorded = false; return m }
func asLeader(m Observation) Observation                  { m.Self = true; return m }

// replaced marks a member whose address another node has taken over.
func replaced(m Observation, by model.NodeID) Observation {
	m.LastAddress = m.Address
	m.Address = ReplacedBy(by)
	return m
}

func withAddress(address string, m Observation) Observation {
	m.Address = address
	return m
}

func TestLeaderChoosesTheNextMembershipChange(t *testing.T) {
	a, b, c, d := up("a", true), up("b", true), up("c", true), up("d", true)
	dead := down("c", true, time.Minute)

	for name, x := range map[string]struct {
		members []Observation
		max     int
		want    Action
	}{
		"all is well":         {members: []Observation{a, b, c}},
		"a new node votes":    {members: []Observation{a, up("b", false)}, want: Action{Promote, "b"}},
		"not while it lags":   {members: []Observation{a, behind(up("b", false))}},
		"not while it drains": {members: []Observation{a, draining(up("b", false))}},
		"not at once":         {members: []Observation{a, b, c, aliveFor(time.Second, up("d", false))}},
		"after the delay": {
			members: []Observation{a, b, c, aliveFor(VoterDelay, up("d", false))}, want: Action{Promote, "d"},
		},
		"at once if a voter is missing": {
			members: []Observation{a, b, aliveFor(0, up("c", false))}, want: Action{Promote, "c"},
		},
		"at once if the number of voters is even": {
			members: []Observation{a, b, c, d, aliveFor(0, up("e", false))}, want: Action{Promote, "e"},
		},
		"not beyond the limit": {max: 1, members: []Observation{a, up("b", false)}},
		"beyond the limit if a voter is dead": {
			max: 3, members: []Observation{a, b, dead, up("d", false)}, want: Action{Promote, "d"},
		},
		"the dead voter is demoted after that": {max: 3, members: []Observation{a, b, dead, d}, want: Action{Demote, "c"}},
		"a dead voter is kept":                 {members: []Observation{a, b, dead}},
		"a dead voter of four is kept":         {members: []Observation{a, b, c, down("d", true, time.Minute)}},
		"a replaced voter is retired": {
			members: []Observation{a, b, replaced(dead, "d"), d}, want: Action{Retire, "c"},
		},
		"not while the new one lags": {members: []Observation{a, b, replaced(dead, "d"), behind(up("d", false))}},
		"a replaced nonvoter is retired": {
			members: []Observation{a, replaced(down("b", false, time.Minute), "c"), c}, want: Action{Retire, "b"},
		},
		"the new node has restarted with another ID": {
			members: []Observation{a, b, replaced(dead, "d"), withAddress("c:7000", up("e", false))},
			want:    Action{Retire, "c"},
		},
		"an interrupted join leaves no member behind": {
			members: []Observation{a, b, c, replaced(unrecorded(down("d", false, time.Minute)), "e")},
			want:    Action{Retire, "d"},
		},
		"one machine never has two votes": {
			members: []Observation{a, b, replaced(down("c", true, time.Second), "d"), up("d", false)},
		},
		"a node at another address replaces nobody": {members: []Observation{a, b, replaced(dead, "x"), d}},
		"a member that lost its address is kept":    {members: []Observation{a, b, replaced(dead, "c")}},
		"a long absence is marked": {
			members: []Observation{a, b, down("c", true, time.Hour)}, want: Action{MarkAway, "c"},
		},
		"the return too":                {members: []Observation{a, b, away(c)}, want: Action{MarkBack, "c"}},
		"not within the repair delay":   {members: []Observation{a, b, down("c", true, 15*time.Minute)}},
		"not without a record":          {members: []Observation{a, b, unrecorded(down("c", true, time.Hour))}},
		"a leader never demotes itself": {max: 1, members: []Observation{asLeader(down("a", true, time.Minute)), b}},
		"live voters are never demoted": {max: 1, members: []Observation{a, b, c}},
	} {
		t.Run(name, func(t *testing.T) {
			if x.max == 0 {
				x.max = 5
			}

			got, ok := NextAction(x.members, x.max, 15*time.Minute)
			if ok != (x.want != Action{}) || got != x.want {
				t.Fatalf("NextAction chose the membership change %v, want %v", got, x.want)
			}
		})
	}
}

func TestMemberIsUnreachableOnlyIfMostOtherVotersAgree(t *testing.T) {
	cases := []struct {
		voters, cutOff []model.NodeID
		want           bool
	}{
		{[]model.NodeID{"a", "b", "sick"}, []model.NodeID{"a"}, false},
		{[]model.NodeID{"a", "b"}, []model.NodeID{"a"}, false},
		{[]model.NodeID{"a", "b", "c", "d", "sick"}, []model.NodeID{"a", "b"}, false},

		// The member "sick" must count as unreachable before, while and after "spare" takes over its vote, although "spare"
		// can reach it.
		{[]model.NodeID{"a", "b", "sick"}, []model.NodeID{"a", "b"}, true},
		{[]model.NodeID{"a", "b", "sick", "spare"}, []model.NodeID{"a", "b"}, true},
		{[]model.NodeID{"a", "b", "spare"}, []model.NodeID{"a", "b"}, true},
	}

	for _, c := range cases {
		links := func(voter model.NodeID) peerstats.Link {
			return peerstats.Link{Silent: slices.Contains(c.cutOff, voter)}
		}

		if got := IsSilentToMajority("sick", c.voters, links); got != c.want {
			t.Errorf("verdict when %v of %v can't reach the member = %t, want %t", c.cutOff, c.voters, got, c.want)
		}
	}
}

// parseMembers makes a member of each word, such as a1. The letter is the zone, and x is none. After the name, * marks
// a voter, L the leader, - a dead node, ? a node that has just failed, C a cache, and N a node with --voter=false.
func parseMembers(text string) (members []Observation) {
	for word := range strings.FieldsSeq(text) {
		has := func(marks string) bool { return strings.ContainsAny(word[2:], marks) }
		m := up(model.NodeID(word[:2]), has("*L"))
		if has("-") {
			m = down(m.ID, m.Voter, time.Minute)
		} else if has("?") {
			m = down(m.ID, m.Voter, time.Second)
		}
		m.Self, m.Traits = has("L"), Traits{Zone: strings.Trim(word[:1], "x"), Cache: has("C"), NonVoter: has("N")}
		members = append(members, m)
	}
	return members
}

// settleVoters applies the membership changes that NextAction proposes until there are no more. It returns the IDs of
// the resulting voters, separated by spaces.
func settleVoters(t *testing.T, members []Observation, maxVoters int) string {
	t.Helper()

	find := func(match func(Observation) bool) *Observation { return &members[slices.IndexFunc(members, match)] }
	for range 100 {
		next, ok := NextAction(members, maxVoters, time.Hour)
		if !ok {
			var voters []string
			for _, m := range members {
				if m.Voter {
					voters = append(voters, string(m.ID))
				}
			}
			return strings.Join(voters, " ")
		}

		m := find(func(m Observation) bool { return m.ID == next.ID })
		if next.Kind == Resign {
			m.Self = false
			find(func(m Observation) bool { return m.Alive && slices.Contains(EligibleVoters(members), m.ID) }).Self = true
			continue
		}

		before := hasLiveMajority(members)
		if m.Voter = next.Kind == Promote; m.Voter && m.NonVoter || before && !hasLiveMajority(members) {
			t.Fatalf("the action %v gives a vote to a non-voter or loses the live majority: %+v", next, members)
		}
	}

	t.Fatalf("the voters haven't settled after 100 actions: %+v", members)
	return ""
}

func hasLiveMajority(members []Observation) bool {
	lead := 0
	for _, m := range members {
		if m.Voter && m.Alive {
			lead++
		} else if m.Voter {
			lead--
		}
	}
	return lead > 0
}

func TestVotersAreChosenByHealthZoneAndSettings(t *testing.T) {
	for _, c := range []struct {
		name          string
		max           int
		members, want string
	}{
		{"without zones all vote", 7, "x1L x2 x3 x4", "x1 x2 x3 x4"},
		{"one node replaces a dead voter", 3, "x1L x2* x3*- x4 x5 x6", "x1 x2 x4"},
		{"a far node doesn't", 3, "x1L x2* x3*- x4N", "x1 x2 x3"},
		{"a voter gives up its vote", 7, "x1L x2* x3*N", "x1 x2"},
		{"so does the leader", 3, "x1LN x2* x3* x4", "x2 x3 x4"},
		{"and the only voter", 1, "x1LN x2", "x2"},
		{"not while it is needed", 7, "x1L x2*- x3*N", "x1 x2 x3"},
		{"not if no other node may vote", 7, "x1LN x2*N", "x1 x2"},
		{"votes spread over zones", 3, "a1L a2* a3* b1 b2 c1", "a1 b1 c1"},
		{"not while a voter is in doubt", 3, "a1L a2* b1*? c1", "a1 a2 b1"},
		{"a dead zone's vote moves", 3, "a1L a2 b1* b2 c1*- c2-", "a1 a2 b1"},
		{"in the zone if possible", 3, "a1L a2 b1* c1*- c2", "a1 b1 c2"},
		{"no zone gets half of the votes", 7, "a1L a2* b1* c1*", "a1 b1 c1"},
		{"seven of nine", 7, "a1L a2 a3 b1 b2 b3 c1 c2 c3", "a1 a2 a3 b1 b2 c1 c2"},
		{"a cache doesn't vote", 7, "x1L x2* x3* x4C x5*C x6*C-", "x1 x2 x3"},
		{"not even beside one node", 7, "x1L x2C", "x1"},
		{"one breaks the tie of two nodes", 7, "x1L x2* x3C x4C", "x1 x2 x3"},
		{"also in their own zone", 7, "a1C a2L a3*", "a1 a2 a3"},
		{"and of two zones", 7, "a1L a2 a3C b1 b2 c1C", "a1 a2 b1 b2 c1"},
		{"another one if it is dead", 7, "x1L x2* x3*C- x4C", "x1 x2 x4"},
		{"caches vote if no other node may", 7, "x1LC x2C x3C x4N", "x1 x2 x3"},
	} {
		if got := settleVoters(t, parseMembers(c.members), c.max); got != c.want {
			t.Errorf("%s: voters = %s, want %s", c.name, got, c.want)
		}
	}
}

// For random clusters with random failures, the choice of voters must converge. With three or more zones, no zone may
// end up with half of the votes or more.
func TestVotersSettleAndSurviveEachZone(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		text, zones := "a0L", map[string]bool{"a": true}
		for i := range random.IntN(10) {
			zone, marks := string(rune('a'+random.IntN(4))), []string{"", "", "", "C", "N"}[random.IntN(5)]
			if marks == "" {
				zones[zone] = true
			}
			text += fmt.Sprint(" ", zone, i+1, marks, []string{"", "*", "-", "*-"}[random.IntN(4)])
		}

		members, maxVoters := parseMembers(text), 3+random.IntN(5)
		settleVoters(t, members, maxVoters)

		for i := range members {
			members[i].Alive, members[i].AliveFor, members[i].DeadFor, members[i].CaughtUp = true, time.Minute, 0, true
		}
		voters := settleVoters(t, members, maxVoters)
		for zone := range zones {
			if len(zones) >= 3 && 2*strings.Count(voters, zone) >= len(strings.Fields(voters)) {
				t.Fatalf("members %s with at most %d voters: voters = %s, want fewer than half in each zone",
					text, maxVoters, voters)
			}
		}
	}
}

func TestEligibleVotersLeaveOutThoseThatShouldNotVote(t *testing.T) {
	got := EligibleVoters(parseMembers("x1LN x2* x3* x4 x5*C"))
	if want := []model.NodeID{"x2", "x3"}; !slices.Equal(got, want) {
		t.Errorf("the eligible voters = %v, want %v", got, want)
	}
}

func TestPendingPromotionsArePredicted(t *testing.T) {
	for members, want := range map[string][]model.NodeID{
		"x1L x2 x3 x4":     {"x1", "x2", "x3"},
		"x1L x2- x3N x4":   {"x1", "x4"},
		"a1L a2 b1 b2 c1":  {"a1", "b1", "c1"},
		"x1L x2* x3C x4*C": {"x1", "x2", "x4"},
		"x1L x2* x3*- x4":  {"x1", "x2", "x3", "x4"},
	} {
		got := slices.Sorted(maps.Keys(VotersAfterPromotions(parseMembers(members), 3)))
		if !slices.Equal(got, want) {
			t.Errorf("the voters of %q after all promotions = %v, want %v", members, got, want)
		}
	}
}

func TestRecordDecidesTheTraitsOfAMember(t *testing.T) {
	var storage, cache Observation
	storage.AddRecord(model.Node{Capacity: 1, Zone: "a", Cluster: "a:7000", Away: true, Draining: true})
	cache.AddRecord(model.Node{NonVoter: true})

	want := Observation{Zone: "a", LastAddress: "a:7000", Recorded: true, Away: true, Draining: true}
	if storage != want {
		t.Errorf("the observation of a storage node = %+v, want %+v", storage, want)
	}
	if want := (Traits{Cache: true, NonVoter: true}); cache.Traits != want {
		t.Errorf("the traits of a node without a capacity = %+v, want %+v", cache.Traits, want)
	}
}

func TestStorageNodesLeadBeforeCacheNodesAndNonVoters(t *testing.T) {
	ranks := []int{Traits{}.Rank(), Traits{Cache: true}.Rank(), Traits{NonVoter: true}.Rank()}
	if ranks[0] >= ranks[1] || ranks[1] >= ranks[2] {
		t.Errorf("the ranks of a storage node, a cache node and a non-voter = %v, want them to rise", ranks)
	}
}

func TestNodeHasAPredecessorUntilThatMemberIsRetired(t *testing.T) {
	members := []Observation{up("a", true), replaced(down("b", true, time.Minute), "c")}

	for _, c := range []struct {
		id      model.NodeID
		address string
		want    bool
	}{
		{"c", "b:7000", true},
		{"restarted", "b:7000", true},
		{"a", "a:7000", false},
	} {
		if got := HasPredecessor(members, c.id, c.address); got != c.want {
			t.Errorf("whether %s at %s has a predecessor = %t, want %t", c.id, c.address, got, c.want)
		}
	}
}
