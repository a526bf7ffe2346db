package placement

import (
	"slices"
	"testing"

	"pier/internal/model"
)

func TestNonVotersAreLastInTheChain(t *testing.T) {
	nodes := inZones("abc")
	nodes[1].NonVoter = true
	l := New(nodes, Settings{})

	for i := range 20 {
		ahead, _ := l.Sources("b1", model.Blob{Digest: nthDigest(i), Origin: "a0"})
		if want := []model.NodeID{"c2", "a0"}; !slices.Equal(ahead, want) {
			t.Fatalf("the non-voter asks %v, want %v", ahead, want)
		}
	}
}

func TestNodeOutsideTheChainFirstAsksAHolderInItsZone(t *testing.T) {
	nodes := inZones("abcb")
	nodes[3].Capacity = 0
	l := New(nodes, Settings{})

	for i := range 20 {
		if ahead, _ := l.Sources("b3", model.Blob{Digest: nthDigest(i), Origin: "a0"}); len(ahead) != 3 || ahead[0] != "b1" {
			t.Fatalf("the cache in zone b asks %v, want the three holders with b1 first", ahead)
		}
	}
}

func TestNodeThatKnowsNoMembersHasNoSources(t *testing.T) {
	if ahead, rest := New(nil, Settings{}).Sources("a0", model.Blob{Digest: nthDigest(0)}); len(ahead)+len(rest) > 0 {
		t.Errorf("the sources in an empty layout = %v and %v, want none", ahead, rest)
	}
}

func TestDrainingOriginDoesNotCountTowardTheQuorumOfAnUpload(t *testing.T) {
	for isDraining, want := range map[bool]int{false: 1, true: 2} {
		nodes := inZones("abcd")
		nodes[0].Draining = isDraining

		if got := New(nodes, Settings{Replicas: 3}).Tailers("upload", "a0"); len(got) != want {
			t.Errorf("the tailers of an origin that is draining (%t) = %v, want %d", isDraining, got, want)
		}
	}
}
