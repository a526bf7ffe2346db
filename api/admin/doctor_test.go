package admin

import (
	"slices"
	"strings"
	"testing"
	"time"

	"pier/api/client"
)

// compareClocks reports a clock that is off, unless the duration of the request explains the difference.
func TestDoctorReportsClockSkew(t *testing.T) {
	now := time.Now()
	for off, want := range map[time.Duration]string{
		0: client.LevelOK, 4 * time.Second: client.LevelOK, 6 * time.Second: client.LevelWarning,
		time.Minute: client.LevelProblem, -6 * time.Second: client.LevelWarning, -time.Minute: client.LevelProblem,
	} {
		if f := compareClocks("n1", now.Add(off), now.Add(-time.Millisecond), now); f.Level != want ||
			!strings.Contains(f.Message, "n1") {
			t.Errorf("finding for a clock that is off by %v = %+v, want the level %s and the node's name", off, f, want)
		}
	}
	// A clock difference of 50 seconds isn't reported if the request that measured it took a minute.
	if f := compareClocks("n1", now.Add(-50*time.Second), now.Add(-time.Minute), now); f.Level != client.LevelOK {
		t.Errorf("finding for a clock difference shorter than the request = %+v, want OK", f)
	}
}

// The doctor warns about a rotation of the cluster secret that is waiting for a node, but not about one that is making
// progress.
func TestDoctorWarnsOfAStalledSecretRotation(t *testing.T) {
	if f := rotationFinding(client.SecretStatus{Step: "keep"}); f.Level != client.LevelOK {
		t.Errorf("finding for a rotation that waits for no node = %+v, want OK", f)
	}
	if f := rotationFinding(client.SecretStatus{Step: "roll", Waiting: []string{"n2"}}); f.Level != client.LevelWarning ||
		!strings.Contains(f.Message, "n2") || f.Remedy == "" {
		t.Errorf("finding for a rotation that waits for n2 = %+v, want a warning with that name and a remedy", f)
	}
}

func TestZoneOfNonVotingCacheRequiresNoOtherZones(t *testing.T) {
	for _, test := range []struct {
		node         client.NodeStatus
		wantsWarning bool
	}{
		{client.NodeStatus{Zone: "office", NeverVotes: true}, false},
		{client.NodeStatus{Zone: "office", NeverVotes: true, Capacity: 1}, true},
		{client.NodeStatus{Zone: "office"}, true},
	} {
		findings := checkPlacement(client.Status{
			Nodes: []client.NodeStatus{{Name: "a", Capacity: 1}, test.node},
			Zones: []client.ZoneStatus{{Name: "office"}},
		})

		warns := slices.ContainsFunc(findings, func(f client.Finding) bool { return f.Check == "zone" })
		if warns != test.wantsWarning {
			t.Errorf("with the node %+v, the findings are %+v, want a zone warning: %v", test.node, findings, test.wantsWarning)
		}
	}
}

func TestTwoVotersGetAWarning(t *testing.T) {
	for roles, want := range map[string]bool{
		"leader":                false,
		"leader nonvoter":       false,
		"leader voter":          true,
		"leader voter nonvoter": true,
		"leader voter voter":    false,
	} {
		var status client.Status
		for role := range strings.FieldsSeq(roles) {
			status.Nodes = append(status.Nodes, client.NodeStatus{Role: role})
		}

		findings := checkPlacement(status)
		isWarning := func(f client.Finding) bool { return f.Level == client.LevelWarning }
		if slices.ContainsFunc(findings, isWarning) != want {
			t.Errorf("findings for the roles %q = %+v, want a warning: %t", roles, findings, want)
		}
	}
}

func TestDoctorNamesAStalledLeader(t *testing.T) {
	status := client.Status{Quorum: true, Nodes: []client.NodeStatus{{Name: "n2", Role: "leader", LogStalled: true}}}

	got := checkPushes(status)
	if len(got) != 1 || !strings.Contains(got[0].Message, "n2") || !strings.Contains(got[0].Remedy, "MTU") {
		t.Errorf("findings = %+v, want one that names n2 and the MTU", got)
	}
}
