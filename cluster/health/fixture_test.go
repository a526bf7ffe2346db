package health

import (
	"strings"
	"testing"
	"time"

	"pier/blobsync/placement"
	"pier/internal/model"
	"pier/internal/peerstats"
)

const (
	newestIndex = 1000
	nodeRoom    = 1 << 20
)

// conditions change a healthy storage node that votes. Each is a mark for parseStatus.
var conditions = map[string]func(*NodeStatus){
	"down":        func(n *NodeStatus) { *n = NodeStatus{Member: n.Member} },
	"nonvoter":    func(n *NodeStatus) { n.Votes = false },
	"never-votes": func(n *NodeStatus) { n.Votes, n.NonVoter = false, true },
	"cache":       func(n *NodeStatus) { n.Votes, n.Capacity, n.Blobs = false, 0, 0 },
	"tiebreaker":  func(n *NodeStatus) { n.Capacity, n.Blobs = 0, 0 },
	"empty":       func(n *NodeStatus) { n.Blobs = 0 },
	"away":        func(n *NodeStatus) { n.Away = true },
	"drained":     func(n *NodeStatus) { n.Draining = true },
	"departing":   func(n *NodeStatus) { n.Draining, n.Waits = true, map[model.NodeID]string{n.ID: "copies"} },
	"stopping":    func(n *NodeStatus) { n.Stopping = true },
	"leaderless":  func(n *NodeStatus) { n.Leaderless = true },
	"starting":    func(n *NodeStatus) { n.Fit = false },
	"catching-up": func(n *NodeStatus) { n.CatchingUp = true },

	"stuck":      func(n *NodeStatus) { n.Stuck = true },
	"stalled":    func(n *NodeStatus) { n.Stuck, n.LogStalled = true, true },
	"one-batch":  func(n *NodeStatus) { n.AppliedIndex -= model.MaxAppend },
	"far-behind": func(n *NodeStatus) { n.AppliedIndex -= model.MaxAppend + 1 },
	"damaged":    func(n *NodeStatus) { n.StateDamaged, n.StateHalted = true, true },
	"halted":     func(n *NodeStatus) { n.StateHalted = true },
	"disputed":   func(n *NodeStatus) { n.StateDisputed = true },

	"slow":       func(n *NodeStatus) { n.SlowDisk = true },
	"full":       func(n *NodeStatus) { n.Full = true },
	"low":        func(n *NodeStatus) { n.LowOnSpace = true },
	"displaced":  func(n *NodeStatus) { n.Displaced = 1 },
	"just-fits":  func(n *NodeStatus) { n.MissingBytes = nodeRoom },
	"overflows":  func(n *NodeStatus) { n.MissingBytes = nodeRoom + 1 },
	"read-only":  func(n *NodeStatus) { n.DiskFault = "read-only file system" },
	"unreadable": func(n *NodeStatus) { n.ReadsFail = true },

	"receiving":    func(n *NodeStatus) { n.BlobsMissing, n.MissingFor = 1, model.UploadGrace },
	"missing":      func(n *NodeStatus) { n.BlobsMissing, n.MissingFor = 1, time.Minute },
	"fetching":     func(n *NodeStatus) { n.Fetching = true },
	"overdue":      func(n *NodeStatus) { n.Overdue = true },
	"fetch-stalls": func(n *NodeStatus) { n.FetchStalls = true },

	"bucket-fails":  func(n *NodeStatus) { n.BucketFails = true },
	"lacks-bucket":  func(n *NodeStatus) { n.LacksBucket = true },
	"bucket-paused": func(n *NodeStatus) { n.BucketPaused = true },
}

// parseStatus returns the status that the first of the described nodes would collect, before Summarize. Each word is
// one of these, and each node's name is one letter:
//
//	a                 a healthy storage node that votes
//	a:full,zone=x     a node with conditions, or in a zone
//	a:cut=b           a node that can't reach b
//	a:unconfirmed     a node that is still checking its disk
//	blob-on=ab        a blob whose only replicas are on a and b
//	new-blob-on=a     the same for a blob that was just uploaded
//	replicas=2        a setting; quorum=2 is the other
//	no-quorum         a property of the status; lagging and undecided are the others
func parseStatus(t *testing.T, text string) Status {
	t.Helper()

	s := Status{Quorum: true, SettingsDecided: true}
	for word := range strings.FieldsSeq(text) {
		key, value, _ := strings.Cut(word, "=")

		switch key {
		case "blob-on", "new-blob-on":
			s.Census.Groups = append(s.Census.Groups, placement.Group{Nodes: ids(value), Arriving: key == "new-blob-on"})
		case "replicas":
			s.Settings.Replicas = int(value[0] - '0')
		case "quorum":
			s.Settings.WriteQuorum = int(value[0] - '0')
		case "no-quorum":
			s.Quorum = false
		case "lagging":
			s.Lagging = true
		case "undecided":
			s.SettingsDecided = false
		default:
			addNode(t, &s, word)
		}
	}

	return s
}

func addNode(t *testing.T, s *Status, word string) {
	t.Helper()

	name, marks, _ := strings.Cut(word, ":")
	n := NodeStatus{
		ID: model.NodeID(name), Capacity: nodeRoom, Votes: true,
		Blobs: 1, Room: nodeRoom,
		AppliedIndex: newestIndex,
		Answers:      true,
		Fit:          true,
		Links:        make(map[model.NodeID]peerstats.Link),
	}
	n.Self = len(s.Nodes) == 0

	for mark := range strings.FieldsFuncSeq(marks, func(r rune) bool { return r == ',' }) {
		key, value, _ := strings.Cut(mark, "=")

		switch {
		case key == "zone":
			n.Zone = value
		case key == "cut":
			n.Links[model.NodeID(value)] = peerstats.Link{Silent: true}
		case key == "unconfirmed":
			s.Census.Unconfirmed = append(s.Census.Unconfirmed, n.ID)
		case conditions[key] != nil:
			conditions[key](&n)
		default:
			t.Fatalf("the node %q has the unknown mark %q", word, mark)
		}
	}

	s.Nodes = append(s.Nodes, n)
}

// summarize is like parseStatus, but also calls Summarize.
func summarize(t *testing.T, text string) Status {
	t.Helper()

	s := parseStatus(t, text)
	s.Summarize()
	return s
}

// ids returns one ID for each letter.
func ids(letters string) (nodes []model.NodeID) {
	for _, letter := range letters {
		nodes = append(nodes, model.NodeID(letter))
	}

	return nodes
}

// matches reports whether err has the wanted text somewhere in its message, or is nil if no text is wanted.
func matches(err error, want string) bool {
	if err == nil {
		return want == ""
	}

	return want != "" && strings.Contains(err.Error(), want)
}
