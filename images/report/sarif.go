package report

import (
	"cmp"
	"encoding/json"
	"strconv"
	"strings"
)

// sarif is a log of SARIF 2.1.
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

// levels has the severities of results that have no other.
var levels = map[string]Severity{"error": High, "warning": Medium, "note": Low}

func (d sarif) report() (*Report, error) {
	r := &Report{Format: "SARIF", Scanned: true}
	for _, run := range d.Runs {
		driver := run.Tool.Driver
		if len(driver.Rules) > maxEntries || len(r.Findings)+len(run.Results) > maxEntries {
			return nil, errTooMany
		}
		r.Tool = cmp.Or(r.Tool, shortLine(driver.Name+" "+driver.Version))
		rules := map[string]Finding{}
		for _, rule := range driver.Rules {
			if rule != nil {
				rules[rule.ID] = rule.finding()
			}
		}
		for _, result := range run.Results {
			f := rules[result.RuleID]
			if f.ID == "" { // the rule doesn't describe a vulnerability, so the level counts
				f.ID, f.Severity = shortLine(result.RuleID), cmp.Or(f.Severity, levels[result.Level])
			}
			f.Title = cmp.Or(f.Title, shortLine(result.Message.Text))
			result.Message.fill(&f)
			r.Findings = append(r.Findings, f)
		}
	}
	return r, nil
}

func (rule *sarifRule) finding() Finding {
	f := Finding{Title: shortLine(rule.Description.Text)}
	switch score, _ := strconv.ParseFloat(strings.Trim(string(rule.Properties.Score), `"`), 64); {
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

// fill sets the fields of f that the text has. SARIF has no fields for packages, so grype and Trivy write lines such as
// "Package: openssl" in the help of a rule. Trivy also writes them in the message of each result.
func (t sarifText) fill(f *Finding) {
	for text := range strings.Lines(t.Text) {
		if id, ok := strings.CutPrefix(text, "Vulnerability "); ok {
			f.ID = shortLine(id)
		}
		switch name, value, _ := strings.Cut(text, ":"); name {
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
