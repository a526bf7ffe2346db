package report

import (
	"cmp"
	"encoding/json"
	"strconv"
	"strings"
)

// sarif holds the fields that Pier reads from a SARIF 2.1 log.
type sarif struct {
	Runs []struct {
		Tool struct {
			Driver struct {
				Name    string       `json:"name"`
				Version string       `json:"version"`
				Rules   []*sarifRule `json:"rules"`
			} `json:"driver"`
		} `json:"tool"`
		Results []struct {
			RuleID  string    `json:"ruleId"`
			Level   string    `json:"level"`
			Message sarifText `json:"message"`
		} `json:"results"`
	} `json:"runs"`
}

type sarifRule struct {
	ID          string    `json:"id"`
	Description sarifText `json:"fullDescription"`
	Help        sarifText `json:"help"`
	Properties  struct {
		Score json.RawMessage `json:"security-severity"` // a CVSS score, as a string or a number
	} `json:"properties"`
}

type sarifText struct {
	Text string `json:"text"`
}

// levels maps SARIF result levels to severities, for results whose rule doesn't give a severity.
var levels = map[string]Severity{"error": High, "warning": Medium, "note": Low}

// report converts the log to a Report. It returns errTooMany if the log exceeds maxEntries.
func (d sarif) report() (*Report, error) {
	report := &Report{Format: "SARIF", Scanned: true}

	for _, run := range d.Runs {
		driver := run.Tool.Driver
		if len(driver.Rules) > maxEntries || len(report.Findings)+len(run.Results) > maxEntries {
			return nil, errTooMany
		}
		report.Tool = cmp.Or(report.Tool, shortLine(driver.Name+" "+driver.Version))

		byRule := make(map[string]Finding)
		for _, rule := range driver.Rules {
			if rule != nil {
				byRule[rule.ID] = rule.finding()
			}
		}

		for _, result := range run.Results {
			finding := byRule[result.RuleID]
			if finding.ID == "" {
				// The rule names no vulnerability, so fall back to the rule's ID and the result's level.
				finding.ID = shortLine(result.RuleID)
				finding.Severity = cmp.Or(finding.Severity, levels[result.Level])
			}

			finding.Title = cmp.Or(finding.Title, shortLine(result.Message.Text))
			result.Message.fill(&finding)
			report.Findings = append(report.Findings, finding)
		}
	}
	return report, nil
}

// finding returns a Finding with the fields that all results of this rule share.
func (rule *sarifRule) finding() Finding {
	f := Finding{Title: shortLine(rule.Description.Text)}

	// The thresholds are those of the CVSS rating scale. A missing score leaves the severity unknown.
	score, _ := strconv.ParseFloat(strings.Trim(string(rule.Properties.Score), `"`), 64)
	switch {
	case score >= 9:
		f.Severity = Critical
	case score >= 7:
		f.Severity = High
	case score >= 4:
		f.Severity = Medium
	case score > 0:
		f.Severity = Low
	}

	rule.Help.fill(&f)
	return f
}

// fill copies the details that it finds in the text into f. SARIF has no fields for packages, so Grype and Trivy write
// lines such as "Package: openssl" in the help text of a rule. Trivy also writes them in the message of each result.
func (t sarifText) fill(f *Finding) {
	for text := range strings.Lines(t.Text) {
		if id, ok := strings.CutPrefix(text, "Vulnerability "); ok {
			f.ID = shortLine(id)
		}

		name, value, _ := strings.Cut(text, ":")
		switch name {
		case "Severity":
			f.Severity = parseSeverity(shortLine(value))
		case "Package":
			f.Package = shortLine(value)
		case "Version", "Installed Version":
			f.Version = shortLine(value)
		case "Fix Version", "Fixed Version":
			f.Fixed = shortLine(value)
		}
	}
}
