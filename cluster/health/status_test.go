package health

import (
	"maps"
	"testing"

	"pier/internal/model"
)

func TestMembersDifferInDutiesOnlyByWhatAffectsVotesOrBlobs(t *testing.T) {
	member := parseStatus(t, "a").Nodes[0].Member

	for other, want := range map[string]bool{
		"a":            true,
		"a:down":       true,
		"b":            false,
		"a:nonvoter":   false,
		"a:tiebreaker": false,
		"a:zone=x":     false,
		"a:away":       false,
		"a:drained":    false,
	} {
		if got := parseStatus(t, other).Nodes[0].HasDutiesOf(member); got != want {
			t.Errorf("whether %q has the duties of a healthy node a = %t, want %t", other, got, want)
		}
	}
}

func TestBacklogsLeaveOutSilentNodes(t *testing.T) {
	want := map[model.NodeID]model.Backlog{"a": {}, "b": {Missing: 1, Displaced: 1}}

	if got := parseStatus(t, "a b:missing,displaced c:down").Backlogs(); !maps.Equal(got, want) {
		t.Errorf("backlogs = %v, want %v", got, want)
	}
}

func TestOnlyANodeWithACurrentStateServes(t *testing.T) {
	s := parseStatus(t, "a b:down c:halted d:full")

	for id, want := range map[model.NodeID]bool{"a": true, "b": false, "c": false, "d": true, "unknown": false} {
		if got := s.Serves(id); got != want {
			t.Errorf("whether the node %s serves = %t, want %t", id, got, want)
		}
	}
}
