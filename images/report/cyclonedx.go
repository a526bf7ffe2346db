package report

import (
	"cmp"
	"encoding/json"
	"strings"
)

// cycloneDX is a document of CycloneDX 1.4 or later (ECMA-424).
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

func (d cycloneDX) report() (*Report, error) {
	r := &Report{Format: "CycloneDX", Tool: d.tool()}
	// Trivy writes an empty list of vulnerabilities also when it hasn't scanned. grype always scans.
	r.Scanned = len(d.Vulnerabilities) > 0 || strings.HasPrefix(r.Tool, "grype")
	byRef := map[string]Package{}
	for queue := d.Components; len(queue) > 0; queue = queue[1:] {
		c := queue[0]
		if c == nil {
			continue
		}
		if len(byRef) > maxEntries || len(r.Packages) > maxEntries {
			return nil, errTooMany
		}
		queue = append(queue, c.Components...)
		if c.Type != "file" {
			byRef[c.Ref] = c.describe()
			r.Packages = append(r.Packages, byRef[c.Ref])
		}
	}
	for _, v := range d.Vulnerabilities {
		if v == nil {
			continue
		}
		if len(r.Findings)+len(v.Affects) > maxEntries {
			return nil, errTooMany
		}
		r.Findings = append(r.Findings, v.findings(byRef)...)
	}
	return r, nil
}

// tool returns the last tool, since a scanner adds itself after the tool that wrote the SBOM.
func (d cycloneDX) tool() string {
	var tools struct {
		Components []struct{ Name, Version string } `json:"components"`
	}
	if json.Unmarshal(d.Metadata.Tools, &tools) != nil {
		_ = json.Unmarshal(d.Metadata.Tools, &tools.Components) // before CycloneDX 1.5; the tool is optional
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
		Name: shortLine(strings.TrimPrefix(c.Group+"/"+c.Name, "/")), Version: shortLine(c.Version),
		License: shortLine(strings.Join(licenses, ", ")),
	}
}

// findings returns a Finding for each affected package, or a single one if the vulnerability names no package.
func (v *vulnerability) findings(byRef map[string]Package) (out []Finding) {
	f := Finding{ID: shortLine(v.ID), Title: shortLine(v.Description)}
	for _, rating := range v.Ratings {
		f.Severity = max(f.Severity, parseSeverity(rating.Severity))
	}
	if len(v.Affects) == 0 {
		return []Finding{f}
	}
	for _, a := range v.Affects {
		var fixed []string
		for _, version := range a.Versions {
			if version.Status == "unaffected" {
				fixed = append(fixed, cmp.Or(version.Version, firstVersion(version.Range)))
			}
		}
		p := byRef[a.Ref]
		f.Package, f.Version, f.Fixed = cmp.Or(p.Name, shortLine(a.Ref)), p.Version, shortLine(strings.Join(fixed, ", "))
		out = append(out, f)
	}
	return out
}

// firstVersion returns 1.2 for a range such as vers:pypi/>=1.2|<2.
func firstVersion(versions string) string {
	versions, _, _ = strings.Cut(versions, "|")
	return strings.TrimPrefix(versions[strings.IndexByte(versions, '/')+1:], ">=")
}
