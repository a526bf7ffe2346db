package health

import (
	"strings"
	"testing"

	"pier/internal/model"
)

func TestProblemsKeepAClusterFromBeingHealthy(t *testing.T) {
	const tooFew = "some layers have too few replicas"

	for nodes, want := range map[string]string{
		"a":                   "",
		"a b":                 "",
		"a b c":               "",
		"a b c d:nonvoter":    "",
		"a b c:cache":         "",
		"a b c:never-votes":   "",
		"a b c:drained":       "",
		"a b c:one-batch":     "",
		"a b c:receiving":     "",
		"a b c new-blob-on=a": "",
		"a b c undecided":     "",

		"a b c no-quorum":  "no majority of the voters answers",
		"a:stalled b c":    "the leader a can't commit changes, so pushes fail",
		"a b:full c:low":   "too few nodes can take part in a push | b has a full disk",
		"a b c:nonvoter":   "fewer than three nodes vote",
		"a b:cut=c c":      "b can't reach c at its cluster port",
		"a b c lagging":    "this node lacks the latest changes, so it can't count the replicas; ask another node",
		"a b c blob-on=ab": tooFew,

		"a b c new-blob-on=":                    tooFew,
		"a:zone=x b:zone=y c:zone=z blob-on=ab": tooFew + ", or have all of them in one zone",
		"a b c:unconfirmed":                     "c has not confirmed its replicas yet",
		"a b c:unconfirmed undecided": "each node still follows its own --replicas and --write-quorum; " +
			"check that they agree | c has not confirmed its replicas yet",

		"a b c:down":              tooFew + " | c does not answer",
		"a b c:stopping":          "c is stopping",
		"a b c:disputed":          "c has another state than a voter, and no majority agrees; " + model.DamagedStateRunbook,
		"a b c:damaged":           tooFew + " | c has a damaged state; " + model.DamagedStateRunbook,
		"a b c:read-only":         "c can't write to its disk",
		"a b c:unreadable":        "c can't read some of its layers",
		"a b c:starting":          "c is not ready to take part in the cluster yet",
		"a b c:stuck":             "c does not keep up with the Raft log",
		"a b c:stuck,slow":        "c has a slow disk",
		"a b c:slow":              "c has a slow disk",
		"a b c:far-behind":        "c is still catching up with the Raft log",
		"a b c:away":              "c is back, but has not been given its share of the layers yet",
		"a b c:missing":           "c has yet to fetch 1 blob",
		"a b c:full,slow,missing": "c has a full disk",

		// Without a quorum, it is no news that a node has no leader.
		"a b c:leaderless": "c has not found the leader, and refuses its clients",
		"a:leaderless b:leaderless c:leaderless no-quorum": "no majority of the voters answers",

		// A node whose state has halted can judge only itself.
		"a:halted b c no-quorum": "a can't apply a log entry, and only serves pulls; " + model.HaltedStateRunbook,

		// A problem of all nodes is listed once.
		"a:slow":               "a has a slow disk",
		"a:slow b:slow":        "every node has a slow disk",
		"a:slow b:slow c":      "a has a slow disk | b has a slow disk",
		"a:slow b:slow c:full": "a has a slow disk | b has a slow disk | c has a full disk",

		// An empty registry lacks no replicas, unless a blob may exist after all.
		"a:empty b:empty c:down":               "c does not answer",
		"a:empty b:empty,receiving c:down":     tooFew + " | c does not answer",
		"a:empty b:empty c:down new-blob-on=a": tooFew + " | c does not answer",
		"a:empty b:empty c:down replicas=1":    tooFew + " | c does not answer",
		"a:empty b:empty c:down replicas=2":    "c does not answer",
		"a:empty b:empty,unconfirmed c:down":   tooFew + " | b has not confirmed its replicas yet | c does not answer",

		"a:bucket-paused b:bucket-paused": "the bucket is paused; see `pier storage bucket show`",
		"a b:bucket-fails,lacks-bucket":   "b can't use the bucket; see `pier storage bucket show`",
	} {
		s := summarize(t, nodes)
		if got := strings.Join(s.Problems, " | "); got != want || s.Healthy != (want == "") {
			t.Errorf("%q: Healthy = %t with the problems %q, want the problems %q", nodes, s.Healthy, got, want)
		}
	}
}
