package admin

import (
	"strings"
	"testing"

	"pier/cluster/health"
	"pier/internal/model"
)

// findNode must refuse a name that could mean either a dead member or its replacement. Otherwise a drain could be
// approved for the dead member, and the operator would then stop the live one.
func TestNameOfAReplacedNodeIsAmbiguous(t *testing.T) {
	members := []health.Member{
		{ID: "healthy", Name: "n1", Cluster: "10.0.0.1:7000"},
		{ID: "dead", Name: "n2", Cluster: "replaced-by-new:0"},
		{ID: "new", Cluster: "10.0.0.2:7000"}, // Its name isn't known yet.
	}

	for situation, known := range map[string][]health.Member{"after": members, "before": members[:2]} {
		id, err := findNode(known, "n2")
		if err == nil || !strings.Contains(err.Error(), "use one of the IDs [dead new]") {
			t.Errorf("findNode(n2) %s the new node has joined = %q, %v, want an error that lists both IDs", situation, id, err)
		}
	}

	for nameOrID, want := range map[string]model.NodeID{"n1": "healthy", "dead": "dead", "new": "new"} {
		if id, err := findNode(members, nameOrID); id != want {
			t.Errorf("%s resolves to %q with the error %v, want %q", nameOrID, id, err, want)
		}
	}
}
