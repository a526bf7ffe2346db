package report

import (
	"cmp"
	"encoding/json"
	"strings"
)

// grypeJSON holds the fields that Pier reads from the output of `grype -o json`.
type grypeJSON struct {
	Matches        []*grypeMatch                              `json:"matches"`
	IgnoredMatches []*grypeMatch                              `json:"ignoredMatches"`
	Descriptor     struct{ Name, Version, Timestamp string }  `json:"descriptor"`
	Source         grypeSource                                `json:"source"`
	Alerts         []struct{ Alerts []struct{ Type string } } `json:"alertsByPackage"`
}

type grypeSource struct {
	Type string
	// Target is an object for an image, and a text for most other types.
	Target json.RawMessage
}

// addClaimTo records which image Grype has scanned. After the scan of an SBOM, the fields hold what that SBOM said.
func (s grypeSource) addClaimTo(report *Report) {
	var image struct{ ImageID, ManifestDigest string }
	if json.Unmarshal(s.Target, &image) == nil {
		report.addClaim(image.ImageID, image.ManifestDigest)
	}
}

type grypeMatch struct {
	Vulnerability *struct {
		ID, Severity, Description, DataSource string

		URLs []string
		CVSS grypeScores
		Fix  struct{ Versions []string }
	}
	RelatedVulnerabilities []struct {
		ID, Description string

		CVSS grypeScores
	}
	Artifact struct {
		Name, Version, PURL string

		Metadata  struct{ MainModule string }
		Locations []struct{ Path string }
	}
	AppliedIgnoreRules []*struct {
		Reason        string `json:"reason"`
		FixState      string `json:"fix-state"`
		Status        Status `json:"vex-status"`
		Justification string `json:"vex-justification"`
	}
}

type grypeScores []struct{ Metrics struct{ BaseScore float64 } }

func (scores grypeScores) worst() Severity {
	worst := Unknown
	for _, score := range scores {
		worst = max(worst, severityOfScore(score.Metrics.BaseScore))
	}
	return worst
}

func (d grypeJSON) isGrype() bool {
	return d.Descriptor.Name == "grype" || (len(d.Matches) > 0 && d.Matches[0].hasID())
}

// report converts the document to a Report. Grype lists only the packages that have findings, so Packages stays empty.
func (d grypeJSON) report() (*Report, error) {
	if len(d.Matches)+len(d.IgnoredMatches) > maxEntries {
		return nil, errTooMany
	}

	// After a scan without findings, the list of matches is empty, but present.
	report := &Report{Format: "Grype JSON", Kind: KindScan, Failed: d.Matches == nil}
	report.setTool("grype", d.Descriptor.Version)
	report.Timestamp = firstTime(d.Descriptor.Timestamp)
	report.OfSource = d.Source.Type == "directory" || d.Source.Type == "file"
	d.Source.addClaimTo(report)

	for _, pkg := range d.Alerts {
		for _, alert := range pkg.Alerts {
			if alert.Type == "distro-eol" {
				report.Limitation = EndOfLife
			}
		}
	}

	for _, match := range d.Matches {
		if !match.hasID() {
			return nil, errNoID
		}
		report.Findings = append(report.Findings, match.finding())
	}

	for _, match := range d.IgnoredMatches {
		if !match.hasID() {
			return nil, errNoID
		}

		finding := match.finding()
		finding.Dismissal = match.dismissal()
		report.Findings = append(report.Findings, finding)
	}
	return report, nil
}

func (m *grypeMatch) hasID() bool {
	return m != nil && m.Vulnerability != nil && m.Vulnerability.ID != ""
}

func (m *grypeMatch) finding() Finding {
	v := m.Vulnerability

	// The records of Linux distributions often leave the description to the related CVE.
	title := v.Description
	scored := v.CVSS.worst()
	aliases := []string{idInURL(v.DataSource)}
	for _, related := range m.RelatedVulnerabilities {
		title = cmp.Or(title, related.Description)
		scored = max(scored, related.CVSS.worst())
		aliases = append(aliases, related.ID)
	}

	finding := Finding{
		ID:       shortLine(v.ID),
		Severity: cmp.Or(parseSeverity(v.Severity), scored),
		Package:  shortLine(m.Artifact.Name),
		Version:  shortLine(m.Artifact.Version),
		Fixed:    shortLine(strings.Join(v.Fix.Versions, ", ")),
		Title:    shortLine(title),
		Aliases:  aliasesOf(v.ID, aliases...),
		URL:      cmp.Or(advisoryURL(v.DataSource), advisoryURL(v.URLs...)),
		PURL:     identifier(m.Artifact.PURL),
	}
	if len(m.Artifact.Locations) > 0 {
		finding.Location = shortLine(m.Artifact.Locations[0].Path)
	}
	if module := m.Artifact.Metadata.MainModule; module != "" {
		finding.Program = identifier("pkg:golang/" + module)
	}
	return finding
}

// dismissal explains why Grype has ignored the match. Grype doesn't record who wrote a rule.
func (m *grypeMatch) dismissal() *Dismissal {
	var status Status
	var reason, fixState string

	for _, rule := range m.AppliedIgnoreRules {
		if rule != nil {
			status = cmp.Or(status, rule.Status)
			reason = cmp.Or(reason, reasonOf(rule.Justification, rule.Reason))
			fixState = cmp.Or(fixState, rule.FixState)
		}
	}

	if reason == "" && fixState != "" {
		reason = shortLine("fix-state: " + fixState) // The rules behind --only-fixed have no reason.
	}
	return &Dismissal{Status: suppressedStatus(status), Reason: reason}
}
