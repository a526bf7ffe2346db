//go:build e2e

package incidents

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
)

const (
	// outageDelay is the time within which an outage must raise a critical alert.
	outageDelay = 3 * time.Minute
	// warningDelay is long enough for the warnings about lost redundancy.
	warningDelay = 17 * time.Minute
	// clearDelay is long enough for the alerts to clear after a repair.
	clearDelay = 6 * time.Minute

	firing    = `ALERTS{alertstate="firing"}`
	everFired = `max_over_time(` + firing + `[1d])`
	// everCleared finds the alerts that were firing at one evaluation, but not at the next.
	everCleared = `max_over_time((` + firing + ` offset 30s unless ` + firing + `)[1d:30s])`
)

func TestMain(m *testing.M) {
	fakes3.SetEnvironment()
	harness.Main(m)
}

// course records the metrics of an incident, and the times of its stages.
type course struct {
	samples
	began, ended, repaired time.Time
}

func TestAllSignalsGiveTheSameAccount(t *testing.T) {
	for _, in := range incidents {
		t.Run(in.name, func(t *testing.T) {
			t.Parallel()

			var recorded course
			bubble.Serial(t, func(t *testing.T) { live(t, in, &recorded) })
			checkAlerts(t, in, &recorded)
		})
	}
}

// live takes a cluster through an incident, and checks all signals apart from the alerts.
func live(t *testing.T, in incident, recorded *course) {
	s := newSite(t, in, &recorded.samples)
	if in.prepare != nil {
		in.prepare(s)
	}

	recorded.began = time.Now()
	in.cause(s)

	// Pier learns of some incidents only when a client needs what is missing.
	_ = s.entry().As(s.login).Pull(s.image)
	s.watch(outageDelay)

	checkClients(s, in)
	if x := s.entry(); x.Running() {
		checkStatus(s, x, in)
		checkPage(s, x, in)
		checkDoctor(s, x, in)
		checkLog(s, x, in)
	}

	s.watch(warningDelay - outageDelay)
	recorded.ended = time.Now()
	if in.repair == nil {
		return
	}

	in.repair(s)
	s.watch(clearDelay)
	recorded.repaired = time.Now()

	checkClients(s, incident{})
	checkStatus(s, s.entry(), incident{})
	if !s.logged("a problem has ended", "check="+in.check) {
		t.Errorf("after the repair, no node has logged the end of the problem with the check %s", in.check)
	}
}

func checkClients(s *site, in incident) {
	pushErr, pullErr := s.try()
	if (pushErr != nil) != in.pushFails || (pullErr != nil) != in.pullFails {
		s.T.Errorf("the push returned %v and the pull %v, want failures: %t and %t",
			pushErr, pullErr, in.pushFails, in.pullFails)
	}
}

func checkStatus(s *site, x *harness.Node, in incident) {
	status, err := client.GetStatus.Do(s.T.Context(), x.Control(), client.None{})
	s.Must(err)

	if status.Outage != in.isOutage() {
		s.T.Errorf("the status shows an outage: %t, want %t: %+v", status.Outage, in.isOutage(), status)
	}

	problems := status.Problems
	for _, finding := range status.Findings {
		problems = append(problems, finding.Message)
	}
	if (len(problems) == 0) != (in.status == "") || !strings.Contains(fmt.Sprint(problems), in.status) {
		s.T.Errorf("the status has the problems %q, want %q", problems, in.status)
	}
}

func checkPage(s *site, x *harness.Node, in incident) {
	page := s.clusterPage(x)
	if in.check == "quorum" {
		if !strings.Contains(page, "reaches no majority") || !strings.Contains(page, "pier cluster serve-stale") {
			s.T.Errorf("the page doesn't say why the node refuses, and what to do: %s", page)
		}
		return
	}

	if !strings.Contains(page, "<h1>Cluster</h1>") {
		s.T.Fatalf("the response isn't the Cluster page: %.300s", page)
	}

	allWorks := !in.isOutage() && s.traffic == nil
	if saysAllWorks := strings.Contains(page, "Pulls and pushes work"); saysAllWorks != allWorks {
		s.T.Errorf("the Cluster page says that pulls and pushes work: %t, want %t", saysAllWorks, allWorks)
	}
	if in.pullFails && strings.Contains(page, "Pulls work") {
		s.T.Error("the Cluster page says that pulls work, although they fail")
	}
}

func checkDoctor(s *site, x *harness.Node, in incident) {
	findings, err := client.Diagnose.Do(s.T.Context(), x.Control(), client.None{})
	s.Must(err)

	problems := slices.DeleteFunc(findings, func(f client.Finding) bool { return f.Level != client.LevelProblem })
	isCritical := slices.ContainsFunc(problems, func(f client.Finding) bool { return f.Critical })
	namesCause := slices.ContainsFunc(problems, func(f client.Finding) bool { return string(f.Check) == in.check })
	if in.check == "" {
		namesCause = len(problems) == 0
	}

	if !namesCause || isCritical != in.isOutage() {
		s.T.Errorf("the doctor finds %+v, want the check %q, and a critical problem: %t", problems, in.check, in.isOutage())
	}
}

func checkLog(s *site, x *harness.Node, in incident) {
	const begun = "a problem has begun"

	if in.check != "" && !s.logged(begun, "check="+in.check) && !s.logged(begun, "check="+strconv.Quote(in.check)) {
		s.T.Errorf("no node has logged a problem with the check %s", in.check)
	}

	// A node that is cut off rightly logs an error about its own clients.
	if !in.isOutage() && x.Logged(begun, "level=ERROR") > 0 {
		s.T.Error("a working node has logged a problem as an error, want at most a warning")
	}
	if in.isOutage() && !s.logged(begun, "level=ERROR") {
		s.T.Error("no node has logged the outage as an error")
	}

	reachesHandlers := in.certificate == 0
	if in.isOutage() && reachesHandlers && x.Logged("msg=request ", "path=/v2/", "reason=") == 0 {
		s.T.Error("the log gives no reason for the failed request")
	}
}

func checkAlerts(t *testing.T, in incident, recorded *course) {
	fired := recorded.alerts(t, everFired, recorded.ended)
	t.Log("alerts:", fired)

	switch {
	case in.isOutage():
		if early := recorded.alerts(t, firing, recorded.began.Add(outageDelay)); early[in.alert] != "critical" {
			t.Errorf("three minutes into the outage, the alerts are %v, want %s as critical", early, in.alert)
		}
	case in.alert != "":
		if fired[in.alert] != "warning" || slices.Contains(slices.Collect(maps.Values(fired)), "critical") {
			t.Errorf("the alerts are %v, want %s as a warning, and nothing critical", fired, in.alert)
		}
	case len(fired) > 0:
		t.Errorf("the alerts are %v, want none", fired)
	}

	if cleared := recorded.alerts(t, everCleared, recorded.ended); len(cleared) > 0 {
		t.Errorf("the alerts %v have cleared, although nothing was repaired", cleared)
	}

	if in.repair != nil {
		if left := recorded.alerts(t, firing, recorded.repaired); len(left) > 0 {
			t.Errorf("after the repair, the alerts are %v, want none", left)
		}
	}
}
