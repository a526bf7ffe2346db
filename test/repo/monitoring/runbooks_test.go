package monitoring

import (
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// alertRule holds the fields of a Prometheus alerting rule that the tests check.
type alertRule struct {
	Alert       string
	Expr        string
	Labels      struct{ Severity string }
	Annotations struct{ Runbook string }
}

// TestEachAlertHasRunbook checks that each alert names a runbook that exists and mentions the alert. The monitoring
// guide must link to the same place, so TestMarkdownLinksResolve in test/repo also verifies the anchor.
func TestEachAlertHasRunbook(t *testing.T) {
	guide := readFile(t, "../../../docs/guides/monitoring.md")

	for _, rule := range readAlertRules(t) {
		t.Run(rule.Alert, func(t *testing.T) {
			runbook := rule.Annotations.Runbook
			page, anchor, _ := strings.Cut(runbook, "#")
			if !strings.HasPrefix(page, "docs/runbooks/") || anchor == "" {
				t.Fatalf("the runbook annotation is %q, want docs/runbooks/PAGE.md#anchor", runbook)
			}

			mention := "`" + rule.Alert + "`"
			if !strings.Contains(readFile(t, "../../../"+page), mention) {
				t.Errorf("the runbook %s doesn't mention %s, want it to name its alert", page, mention)
			}

			link := "[" + mention + "](../" + strings.TrimPrefix(runbook, "docs/") + ") | " + rule.Labels.Severity
			if !strings.Contains(guide, link) {
				t.Errorf("the monitoring guide lacks the link and the severity %s", link)
			}
		})
	}
}

func TestEachAlertIsHeldWhileItsNodesAreSilent(t *testing.T) {
	for _, rule := range readAlertRules(t) {
		reportsSilence := rule.Alert == "PierNodeDown" || rule.Alert == "PierTargetsGone"
		hold := `or ignoring (alertname) pier:held_alerts{alertname="` + rule.Alert + `"}`

		if !reportsSilence && !strings.HasSuffix(rule.Expr, hold) {
			t.Errorf("the alert %s would clear when its nodes fail, want its expression to end with %s", rule.Alert, hold)
		}
	}
}

// readAlertRules returns the rules of all groups in alertsFile.
func readAlertRules(t *testing.T) []alertRule {
	t.Helper()

	var file struct {
		Groups []struct{ Rules []alertRule }
	}
	if err := yaml.Unmarshal([]byte(readFile(t, alertsFile)), &file); err != nil {
		t.Fatal(err)
	}

	var rules []alertRule
	for _, group := range file.Groups {
		isRecording := func(rule alertRule) bool { return rule.Alert == "" }
		rules = append(rules, slices.DeleteFunc(group.Rules, isRecording)...)
	}
	if len(rules) == 0 {
		t.Fatalf("%s has no rules, want at least one alert rule", alertsFile)
	}

	return rules
}
