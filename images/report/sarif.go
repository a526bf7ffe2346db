package report

import (
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// sarif holds the fields that Pier reads from a SARIF 2.1 log.
type sarif struct {
	Runs []*sarifRun `json:"runs"`
}

type sarifRun struct {
	Tool struct {
		Driver struct {
			Name, Version string
			Rules         []*sarifRule
		}
		Extensions []struct{ Rules []*sarifRule }
	}
	Results           []*sarifResult
	Invocations       []struct{ ExecutionSuccessful *bool }
	AutomationDetails struct{ ID string }

	// Trivy sets ImageName and ImageID for an image, and RootPath for a directory.
	Properties         struct{ ImageName, ImageID json.RawMessage }
	OriginalURIBaseIDs struct{ RootPath *struct{} }
}

type sarifRule struct {
	ID          string                 `json:"id"`
	Name        string                 `json:"name"`
	Description sarifText              `json:"fullDescription"`
	Help        sarifText              `json:"help"`
	HelpURI     string                 `json:"helpUri"`
	Default     struct{ Level string } `json:"defaultConfiguration"`
	Properties  struct {
		Score json.RawMessage `json:"security-severity"` // a CVSS score, as a string or a number
		PURLs []string        `json:"purls"`
	} `json:"properties"`
}

type sarifResult struct {
	RuleID, Level, Kind, BaselineState string

	Rule         struct{ ID string }
	RuleIndex    *int
	Message      sarifText
	Suppressions []struct{ Status, Justification string }
	Locations    []struct {
		PhysicalLocation struct{ ArtifactLocation struct{ URI string } }
	}
}

type sarifText struct {
	Text string `json:"text"`
}

var (
	// levels maps SARIF levels to severities, for results whose rule doesn't give a severity.
	levels = map[string]Severity{"error": High, "warning": Medium, "note": Low, "none": Low}

	// vulnerabilityRule matches the rule IDs by which the run of an unknown tool is recognized as a vulnerability scan.
	vulnerabilityRule = regexp.MustCompile(`^((CVE|GO|PYSEC|RUSTSEC)-\d|GHSA-)`)

	// otherTrivyRules lists the names of Trivy's rules that aren't about vulnerabilities.
	otherTrivyRules = []string{"Misconfiguration", "Secret", "License"}
)

// report converts the log to a Report. If some runs are vulnerability scans, the others are left out. It returns
// errTooMany if the log exceeds maxEntries.
func (d sarif) report() (*Report, error) {
	runs := slices.DeleteFunc(d.Runs, func(run *sarifRun) bool { return run == nil })

	report := &Report{Format: "SARIF", Kind: KindAnalysis}
	if slices.ContainsFunc(runs, (*sarifRun).isScan) {
		report.Kind = KindScan
		runs = slices.DeleteFunc(runs, func(run *sarifRun) bool { return !run.isScan() })
	}

	var imageIDs []string
	for i, run := range runs {
		if len(run.rules()) > maxEntries || len(report.Findings)+len(run.Results) > maxEntries {
			return nil, errTooMany
		}

		if i == 0 {
			report.setTool(run.Tool.Driver.Name, run.Tool.Driver.Version)
			report.Name = run.category()
		}
		report.Failed = report.Failed || run.failed()
		report.Findings = append(report.Findings, run.findings(report.Kind)...)
		imageIDs = append(imageIDs, string(run.Properties.ImageID))
	}

	report.addClaim("", imageIDs...)
	return report, nil
}

// rules returns the rules of the tool and of its extensions.
func (run *sarifRun) rules() []*sarifRule {
	rules := slices.Clone(run.Tool.Driver.Rules)
	for _, extension := range run.Tool.Extensions {
		rules = append(rules, extension.Rules...)
	}
	return slices.DeleteFunc(rules, func(rule *sarifRule) bool { return rule == nil })
}

// isScan reports whether the run looked for vulnerabilities. Linters write SARIF too, and no field tells them apart.
func (run *sarifRun) isScan() bool {
	rules := run.rules()
	tool := toolName(run.Tool.Driver.Name)

	switch {
	case tool == "trivy" && len(rules) > 0:
		return slices.ContainsFunc(rules, func(rule *sarifRule) bool { return !slices.Contains(otherTrivyRules, rule.Name) })
	case tool == "trivy":
		// An empty run on a directory may come from `trivy config`.
		return run.Properties.ImageName != nil || run.OriginalURIBaseIDs.RootPath == nil
	case slices.Contains(vulnerabilityScanners, tool):
		return true
	}

	ruleNamesOne := func(rule *sarifRule) bool { return vulnerabilityRule.MatchString(rule.ID) }
	resultNamesOne := func(r *sarifResult) bool { return r != nil && vulnerabilityRule.MatchString(r.RuleID) }
	return slices.ContainsFunc(rules, ruleNamesOne) || slices.ContainsFunc(run.Results, resultNamesOne)
}

// failed reports whether the tool didn't finish. A run that has found nothing has an empty list of results, whereas
// one that couldn't start has no list.
func (run *sarifRun) failed() bool {
	for _, invocation := range run.Invocations {
		if invocation.ExecutionSuccessful != nil && !*invocation.ExecutionSuccessful {
			return true
		}
	}
	return run.Results == nil
}

// category returns the part of the run's ID that stays the same from run to run, which ends at the last slash.
func (run *sarifRun) category() string {
	id := run.AutomationDetails.ID
	return shortLine(id[:max(strings.LastIndexByte(id, '/'), 0)])
}

// preparedRule holds what the results of a rule share, so that the rule's texts are parsed only once.
type preparedRule struct {
	finding Finding
	level   string
	omit    bool
}

// findings returns a Finding for each result that reports a problem. A scan has only those about vulnerabilities.
func (run *sarifRun) findings(kind Kind) []Finding {
	byID := make(map[string]preparedRule)
	for _, rule := range run.rules() {
		byID[shortLine(rule.ID)] = preparedRule{
			finding: rule.finding(),
			level:   shortLine(rule.Default.Level),
			omit:    kind == KindScan && slices.Contains(otherTrivyRules, rule.Name),
		}
	}

	var findings []Finding
	for _, result := range run.Results {
		if result == nil || !result.isProblem() {
			continue
		}

		id := shortLine(result.ruleID(run.Tool.Driver.Rules))
		if rule := byID[id]; !rule.omit {
			findings = append(findings, result.finding(id, rule))
		}
	}
	return findings
}

// isProblem reports false for a check that has passed, and for a problem that only an earlier run had.
func (r *sarifResult) isProblem() bool {
	return r.Kind != "pass" && r.Kind != "notApplicable" && r.Kind != "informational" && r.BaselineState != "absent"
}

// ruleID returns the ID of the result's rule, which the result may give as an index into rules.
func (r *sarifResult) ruleID(rules []*sarifRule) string {
	id := cmp.Or(r.RuleID, r.Rule.ID)
	if id != "" || r.RuleIndex == nil {
		return id
	}

	if i := *r.RuleIndex; i >= 0 && i < len(rules) && rules[i] != nil {
		return rules[i].ID
	}
	return ""
}

func (r *sarifResult) finding(ruleID string, rule preparedRule) Finding {
	f := rule.finding
	if f.ID == "" {
		// The rule names no vulnerability, so fall back to the rule's ID and the level, which defaults to a warning.
		f.ID = ruleID
		f.Severity = cmp.Or(f.Severity, levels[cmp.Or(r.Level, rule.level, "warning")])
	}

	f.Title = cmp.Or(f.Title, shortLine(r.Message.Text))
	r.Message.fill(&f)

	// Grype has one rule for all versions of a package. It describes the first, and only messages name the others.
	if _, rest, ok := strings.Cut(r.Message.Text, " package: "+f.Package+", version "); ok {
		if version, _, _ := strings.Cut(rest, " was found"); version != f.Version {
			f.Version = shortLine(version)
			f.PURL = ""
		}
	}

	if len(r.Locations) > 0 {
		f.Location = shortLine(r.Locations[0].PhysicalLocation.ArtifactLocation.URI)
	}
	f.Aliases = aliasesOf(f.ID, idInURL(f.URL))
	f.Dismissal = r.dismissal()
	return f
}

// dismissal returns nil unless the result has suppressions, of which none is rejected or still under review.
func (r *sarifResult) dismissal() *Dismissal {
	if len(r.Suppressions) == 0 {
		return nil
	}

	var reason string
	for _, suppression := range r.Suppressions {
		if suppression.Status != "" && suppression.Status != "accepted" {
			return nil
		}
		reason = cmp.Or(reason, suppression.Justification)
	}
	return &Dismissal{Status: StatusIgnored, Reason: shortLine(reason)}
}

// finding returns a Finding with the fields that all results of this rule share.
func (rule *sarifRule) finding() Finding {
	f := Finding{Title: shortLine(rule.Description.Text), URL: advisoryURL(rule.HelpURI)}
	if len(rule.Properties.PURLs) == 1 {
		f.PURL = identifier(rule.Properties.PURLs[0])
	}

	score, _ := strconv.ParseFloat(strings.Trim(string(rule.Properties.Score), `"`), 64)
	f.Severity = severityOfScore(score)

	rule.Help.fill(&f)
	return f
}

// fill copies the details that it finds in the text into f. SARIF has no fields for packages, so Grype and Trivy write
// lines such as "Package: openssl" in the help text of a rule. Trivy also writes them in the message of each result.
func (t sarifText) fill(f *Finding) {
	for text := range strings.Lines(t.Text) {
		id, ok := strings.CutPrefix(strings.TrimSpace(text), "Vulnerability ")
		if ok && !strings.Contains(id, " ") {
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
		case "Link":
			return // Trivy continues with the description, which is free text.
		}
	}
}
