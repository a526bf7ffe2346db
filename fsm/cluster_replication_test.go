package fsm

import (
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"pier/internal/model"
)

// parseOptions reads "3" or "3/2" as replicas and write quorum. A dash stands for a flag that was left out.
func parseOptions(text string) model.ReplicationOptions {
	parse := func(text string) model.OptionalInt {
		value, err := strconv.Atoi(text)
		return model.OptionalInt{Value: value, Given: err == nil}
	}

	replicas, quorum, _ := strings.Cut(text, "/")
	return model.ReplicationOptions{Replicas: parse(replicas), WriteQuorum: parse(quorum)}
}

// The cluster's replication settings are derived from the flags of its nodes a, b and c. In the table, the step a=3
// starts node a with --replicas 3.
func TestReplicationFollowsFlags(t *testing.T) {
	for name, test := range map[string]struct {
		steps    string
		upgraded bool
		want     string // empty if the cluster shouldn't have decided on settings yet
	}{
		"waits for all nodes":                {steps: "a=2 b=2"},
		"no flags":                           {steps: "a=- b=- c=-", want: "0"},
		"a new node without flags adopts":    {steps: "a=2/1 b=- c=-", want: "2/1"},
		"an upgraded node used the defaults": {steps: "a=2/1 b=- c=2/1", upgraded: true, want: "0"},
		"the most replicas win":              {steps: "a=1 b=3 c=2", want: "3"},
		"all nodes are the most":             {steps: "a=0 b=3 c=3", want: "0"},
		"a majority beats one":               {steps: "a=3/1 b=3/0 c=3/1", want: "3"},
		"three beat a majority":              {steps: "a=3/3 b=3/0 c=3/1", want: "3/3"},
		"the last node is removed":           {steps: "a=2 b=2 remove=c a=2", want: "2"},
		"some nodes change":                  {steps: "a=3 b=3 c=3 a=1 b=1", want: "3"},
		"all nodes change":                   {steps: "a=3 b=3 c=3 a=1 b=1 c=1", want: "1"},
		"all nodes change to zero":           {steps: "a=2 b=2 c=2 a=0 b=0 c=0", want: "0"},
		"all nodes drop the flag":            {steps: "a=2 b=2 c=2 a=- b=- c=-", want: "2"},
		"one node adds a flag":               {steps: "a=- b=- c=- a=1", want: "0"},
		"restarts keep a command":            {steps: "a=2 b=2 c=2 set=3 a=2 b=2 c=2", want: "3"},
		"a rollback keeps a command":         {steps: "a=2 b=2 c=2 set=3 a=1 a=2", want: "3"},
		"each flag changes by itself":        {steps: "a=2 b=2 c=2 set=3 a=2/1 b=2/1 c=2/1", want: "3/1"},
		"removals change nothing":            {steps: "a=1 b=3 c=3 remove=b remove=c a=1", want: "3"},
		"a new node changes nothing":         {steps: "a=2 b=2 c=- set=3 remove=c boot=d d=2", want: "3"},
		"a new disk brings the last change":  {steps: "a=2 b=2 c=2 a=3 b=3 remove=c boot=c2 c2=3", want: "3"},
		"the quorum follows the replicas":    {steps: "a=3 b=3 c=3 set=3/3 a=2 b=2 c=2", want: "2/2"},
		"a recovery changes nothing":         {steps: "a=1 b=3 c=3 remove=a remove=b remove=c boot=a2 a2=1", want: "3"},
	} {
		t.Run(name, func(t *testing.T) {
			s := open(t, filepath.Join(t.TempDir(), "state.db"))

			for step := range strings.FieldsSeq("boot=a boot=b boot=c " + test.steps) {
				switch subject, value, _ := strings.Cut(step, "="); subject {
				case "boot":
					must(t, s, BootNode{ID: model.NodeID(value), Name: value[:1], Capacity: 1})
				case "remove":
					must(t, s, ForgetNode{ID: model.NodeID(value)})
				case "set":
					must(t, s, SetReplication{Settings: model.Replication{}.With(parseOptions(value))})
				default:
					must(t, s, RecordFlags{ID: model.NodeID(subject), Flags: parseOptions(value), Upgraded: test.upgraded})
				}
			}

			got, decided := s.Replication()
			want := model.Replication{}.With(parseOptions(test.want))
			if got != want || decided != (test.want != "") {
				t.Errorf("the settings are %+v (decided: %t), want %q", got, decided, test.want)
			}
		})
	}
}
