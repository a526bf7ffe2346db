package report

import (
	"cmp"
	"encoding/json"
	"strings"
)

// cycloneDX holds the fields that Pier reads from a CycloneDX document, version 1.4 or later (ECMA-424).
type cycloneDX struct {
	BOMFormat string `json:"bomFormat"`
	Metadata  struct {
		Tools json.RawMessage `json:"tools"`
	} `json:"metadata"`
	Components      []*component     `json:"components"`
	Vulnerabilities []*vulnerability `json:"vulnerabilities"`
}

type component struct {
	Ref      string `json:"bom-ref"`
	Type     string `json:"type"`
	Group    string `json:"group"`
	Name     string `json:"name"`
	Version  string `json:"version"`
	Licenses []struct {
		License    struct{ ID, Name string } `json:"license"`
		Expression string                    `json:"expression"`
	} `json:"licenses"`
	Components []*component `json:"components"`
}

type vulnerability struct {
	ID          string                      `json:"id"`
	Description string                      `json:"description"`
	Ratings     []struct{ Severity string } `json:"ratings"`
	Affects     []struct {
		Ref      string                                    `json:"ref"`
		Versions []struct{ Version, Range, Status string } `json:"versions"`
	} `json:"affects"`
}

// report converts the document to a Report. It returns errTooMany if the document exceeds maxEntries.
func (d cycloneDX) report() (*Report, error) {
	packages, byRef, err := d.packages()
	if err != nil {
		return nil, err
	}

	report := &Report{Format: "CycloneDX", Tool: d.tool(), Packages: packages}

	// An empty list of vulnerabilities proves a clean scan only for Grype. Trivy writes an empty list even if it hasn't
	// scanned.
	report.Scanned = len(d.Vulnerabilities) > 0 || strings.HasPrefix(report.Tool, "grype")

	for _, v := range d.Vulnerabilities {
		if v == nil {
			continue
		}
		if len(report.Findings)+len(v.Affects) > maxEntries {
			return nil, errTooMany
		}

		report.Findings = append(report.Findings, v.findings(byRef)...)
	}
	return report, nil
}

// packages flattens the tree of components, leaving out files. It also indexes the packages by their bom-ref, which is
// how vulnerabilities refer to them.
func (d cycloneDX) packages() ([]Package, map[string]Package, error) {
	var packages []Package
	byRef := make(map[string]Package)

	queue := d.Components
	for len(queue) > 0 {
		c := queue[0]
		queue = queue[1:]

		if c == nil {
			continue
		}
		if len(packages) > maxEntries {
			return nil, nil, errTooMany
		}

		queue = append(queue, c.Components...)
		if c.Type != "file" {
			pkg := c.describe()
			byRef[c.Ref] = pkg
			packages = append(packages, pkg)
		}
	}
	return packages, byRef, nil
}

// tool returns the name and version of the tool that produced the document, or "" if it is unknown. It picks the last
// tool in the list, because a scanner adds itself after the tool that wrote the SBOM.
func (d cycloneDX) tool() string {
	var tools struct {
		Components []struct{ Name, Version string } `json:"components"`
	}
	if err := json.Unmarshal(d.Metadata.Tools, &tools); err != nil {
		// Before CycloneDX 1.5, the tools are a plain array. They are optional, so another error is ignored.
		_ = json.Unmarshal(d.Metadata.Tools, &tools.Components)
	}
	if len(tools.Components) == 0 {
		return ""
	}

	last := tools.Components[len(tools.Components)-1]
	return shortLine(last.Name + " " + last.Version)
}

func (c *component) describe() Package {
	var licenses []string
	for _, l := range c.Licenses {
		licenses = append(licenses, cmp.Or(l.Expression, l.License.ID, l.License.Name))
	}

	return Package{
		Name:    shortLine(strings.TrimPrefix(c.Group+"/"+c.Name, "/")),
		Version: shortLine(c.Version),
		License: shortLine(strings.Join(licenses, ", ")),
	}
}

// findings returns a Finding for each affected package, or a single Finding if the vulnerability names no package.
func (v *vulnerability) findings(byRef map[string]Package) []Finding {
	common := Finding{ID: shortLine(v.ID), Title: shortLine(v.Description)}
	for _, rating := range v.Ratings {
		common.Severity = max(common.Severity, parseSeverity(rating.Severity))
	}

	if len(v.Affects) == 0 {
		return []Finding{common}
	}

	var findings []Finding
	for _, affected := range v.Affects {
		var fixed []string
		for _, version := range affected.Versions {
			if version.Status == "unaffected" {
				fixed = append(fixed, cmp.Or(version.Version, firstVersion(version.Range)))
			}
		}

		pkg := byRef[affected.Ref]
		finding := common
		finding.Package = cmp.Or(pkg.Name, shortLine(affected.Ref))
		finding.Version = pkg.Version
		finding.Fixed = shortLine(strings.Join(fixed, ", "))
		findings = append(findings, finding)
	}
	return findings
}

// firstVersion returns the first version in a version range, for example "1.2" for "vers:pypi/>=1.2|<2".
func firstVersion(versions string) string {
	versions, _, _ = strings.Cut(versions, "|")
	return strings.TrimPrefix(versions[strings.IndexByte(versions, '/')+1:], ">=")
}
