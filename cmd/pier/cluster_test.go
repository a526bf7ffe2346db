package main

import (
	"strings"
	"testing"

	"pier/api/client"
	"pier/internal/model"
)

// A cluster that has just started has no leader yet. That is no reason to recover it.
func TestStatusAdvisesRecoveryOnlyIfNodesAreDown(t *testing.T) {
	for state, want := range map[string]bool{"alive": false, "dead": true} {
		var out strings.Builder
		printStatus(&out, client.Status{Nodes: []client.NodeStatus{{State: "alive"}, {State: state}}})
		if got := strings.Contains(out.String(), model.MajorityRemedy); got != want {
			t.Errorf("with a node that is %s:\n%s", state, &out)
		}
	}
}

func TestStatusNamesVotersThatDoNotVote(t *testing.T) {
	var out strings.Builder
	printStatus(&out, client.Status{Nodes: []client.NodeStatus{{Name: "a"}, {Name: "b", NotVoting: "its log is lost"}}})
	got := out.String()
	if !strings.Contains(got, "\nb does not vote: its log is lost\n") || strings.Contains(got, "a does") {
		t.Error(got)
	}
}
