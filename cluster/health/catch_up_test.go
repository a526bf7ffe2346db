package health

import (
	"errors"
	"testing"
)

func TestReadinessOfTheOtherNodes(t *testing.T) {
	for nodes, want := range map[string]struct{ oneIsReady, allCaughtUp bool }{
		"a":                       {false, false},
		"a:catching-up b":         {true, true},
		"a b c:down":              {true, true},
		"a b c:cache,catching-up": {true, true},
		"a b c:catching-up":       {true, false},
		"a b no-quorum":           {true, false},
		"a b:down":                {false, false},
		"a b:cache":               {false, false},
		"a b:catching-up":         {false, false},
		"a b:halted":              {false, false},
		"a b:stopping":            {false, false},
	} {
		s := summarize(t, nodes)
		if s.HasReadyPeer() != want.oneIsReady || s.OthersCaughtUp() != want.allCaughtUp {
			t.Errorf("%q: HasReadyPeer = %t, OthersCaughtUp = %t; want %+v", nodes, s.HasReadyPeer(), s.OthersCaughtUp(), want)
		}
	}
}

func TestRestartWaitsForTheReplicasThatCanBeMade(t *testing.T) {
	const (
		unconfirmed = "not all nodes have confirmed"
		copying     = "still copying"
		tooFew      = "too few replicas"
	)

	for _, c := range []struct{ rule, nodes, own, all string }{
		{"nothing is missing", "a b c", "", ""},
		{"a doubt is no proof", "a b c:unconfirmed", unconfirmed, unconfirmed},
		{"nor is a status without a quorum", "a b c no-quorum", unconfirmed, unconfirmed},
		{"this node copies", "a:fetching b c", copying, copying},
		{"another node copies", "a b:fetching c", "", copying},
		{"a full node will never finish", "a b:fetching,full c", "", ""},
		{"a failing download will be repeated", "a:overdue b c blob-on=bc", copying, copying},
		{"unless the blob is lost", "a:overdue b c blob-on=", "", ""},
		{"or is only just arriving", "a:overdue b c new-blob-on=bc", "", ""},
		{"each blob must survive one more disk", "a b c blob-on=a", "", tooFew},
		{"unless the settings ask for one replica", "a b c replicas=1", "", ""},
		{"two replicas are enough", "a b c replicas=2", "", ""},
		{"a silent node may have a blob that seems lost", "a b c:down blob-on=", "", tooFew},
		{"a silent cache node doesn't", "a b c:cache,down blob-on=", "", ""},
		{"a broken link loses no disk", "a:cut=b b", "", ""},
	} {
		s := summarize(t, c.nodes)
		if err := s.CheckCopied(); !matches(err, c.own) {
			t.Errorf("%s: CheckCopied of %q = %v, want %q", c.rule, c.nodes, err, c.own)
		}
		if err := s.CheckReplicated(); !matches(err, c.all) {
			t.Errorf("%s: CheckReplicated of %q = %v, want %q", c.rule, c.nodes, err, c.all)
		}
	}
}

func TestSilentMemberHoldsUpARestartIfNoNodeCanBeSpared(t *testing.T) {
	for nodes, want := range map[string]error{
		"a b":                   nil,
		"a b c:cache,down":      nil,
		"a b c d e:down":        nil,
		"a b c:down":            ErrSilentMember,
		"a b c:tiebreaker,down": ErrSilentMember,
		"a b c d:nonvoter,down": ErrSilentMember,
	} {
		if err := summarize(t, nodes).CheckSilentMembers(); !errors.Is(err, want) {
			t.Errorf("CheckSilentMembers of %q = %v, want %v", nodes, err, want)
		}
	}
}
