package health

import (
	"fmt"
	"strings"
	"testing"
)

func TestStatusReportsVirtualIPUnlessOneNodeHoldsIt(t *testing.T) {
	const (
		none    = "no responding node holds the virtual IP address 10.0.0.100"
		several = "several nodes hold the virtual IP address 10.0.0.100: n1, n2"
	)
	reports := map[string]map[string]bool{
		"holder":       {"10.0.0.100": true},
		"standby":      {"10.0.0.100": false},
		"other-subnet": {"10.0.1.100": true},
		"unconfigured": {},
		"unsure":       nil,
		"down":         nil,
	}

	for nodes, want := range map[string]string{
		"unconfigured unconfigured":    "",
		"holder standby down":          "",
		"holder standby other-subnet":  "",
		"standby standby unsure":       "",
		"standby standby unconfigured": none,
		"standby standby down":         none,
		"standby standby other-subnet": none,
		"holder holder standby":        several,
		"holder holder unsure":         several,
	} {
		var status Status
		for i, kind := range strings.Fields(nodes) {
			n := NodeStatus{Answers: kind != "down", VirtualIPs: reports[kind]}
			n.Name = fmt.Sprint("n", i+1)
			status.Nodes = append(status.Nodes, n)
		}

		if got := strings.Join(status.virtualIPProblems(), "; "); got != want {
			t.Errorf("the problems of the nodes %q = %q, want %q", nodes, got, want)
		}
	}
}
