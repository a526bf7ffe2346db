package monitoring

import (
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// alertRule holds the fields of a Prometheus alerting rule that lead to its runbook.
type alertRule struct {
	Alert       string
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

			link := "[" + mention + "](../" + strings.TrimPrefix(runbook, "docs/") + ")"
			if !strings.Contains(guide, link) {
				t.Errorf("the monitoring guide lacks the link %s", link)
			}
		})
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
		rules = append(rules, group.Rules...)
	}
	if len(rules) == 0 {
		t.Fatalf("%s has no rules, want at least one alert rule", alertsFile)
	}

	return rules
}
