package report

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"
	"strings"
)

// cycloneDX holds the fields that Pier reads from a CycloneDX document, version 1.4 or later (ECMA-424).
type cycloneDX struct {
	BOMFormat    string `json:"bomFormat"`
	SerialNumber string `json:"serialNumber"`
	Metadata     struct {
		Tools        json.RawMessage                `json:"tools"`
		Timestamp    string                         `json:"timestamp"`
		Component    component                      `json:"component"`
		Authors      []struct{ Name, Email string } `json:"authors"`
		Manufacturer struct{ Name string }          `json:"manufacturer"`
		Supplier     struct{ Name string }          `json:"supplier"`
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
	PURL     string `json:"purl"`
	Licenses []struct {
		License    struct{ ID, Name string } `json:"license"`
		Expression string                    `json:"expression"`
	} `json:"licenses"`
	Components []*component `json:"components"`
	Properties properties   `json:"properties"`
}

// properties holds the little that Pier needs from the properties of a component, which make up most of a document.
type properties struct {
	trivyImageID string
	// isFromSyft reports that Syft has found the package in a layer of an image.
	isFromSyft bool
}

// UnmarshalJSON decodes the list only if it has an image ID. It never fails, because all properties are optional.
func (p *properties) UnmarshalJSON(data []byte) error {
	const imageID = "aquasecurity:trivy:ImageID"

	p.isFromSyft = bytes.Contains(data, []byte(`"syft:location:0:layerID"`))
	if !bytes.Contains(data, []byte(imageID)) {
		return nil
	}

	var list []struct{ Name, Value string }
	_ = json.Unmarshal(data, &list)
	for _, property := range list {
		if property.Name == imageID {
			p.trivyImageID = property.Value
		}
	}
	return nil
}

type vulnerability struct {
	ID, Description, Recommendation string

	Source     struct{ Name, URL string }
	References []struct{ ID string }
	Advisories []struct{ URL string }
	Analysis   *impactAnalysis
	Ratings    []struct {
		Source                   struct{ Name string }
		Severity, Method, Vector string
		Score                    json.Number
	}
	Affects []struct {
		Ref      string
		Versions []affectedVersion
	}
}

type affectedVersion struct{ Version, Range, Status string }

// report converts the document to a Report. It returns errTooMany if the document exceeds maxEntries.
func (d cycloneDX) report() (*Report, error) {
	d.Vulnerabilities = slices.DeleteFunc(d.Vulnerabilities, func(v *vulnerability) bool { return v == nil })

	entries := 0
	for _, v := range d.Vulnerabilities {
		entries += max(len(v.Affects), 1)
	}
	if entries > maxEntries {
		return nil, errTooMany
	}

	packages, byRef, err := d.packages()
	if err != nil {
		return nil, err
	}

	report := &Report{Format: "CycloneDX", Packages: packages, Timestamp: firstTime(d.Metadata.Timestamp)}
	report.setTool(d.tool())
	report.Kind = d.kind(report.ToolName)
	d.addClaimTo(report)

	switch report.Kind {
	case KindSBOM:
		report.Name = shortLine(d.Metadata.Component.Name)
	case KindVEX:
		report.Name = shortLine(d.SerialNumber)
		for _, v := range d.Vulnerabilities {
			verdict := d.verdict(v)
			verdict.Products = d.products(v, byRef)
			report.Statements = append(report.Statements, verdict)
		}
	default:
		for _, v := range d.Vulnerabilities {
			common := v.describe(report.ToolName)
			common.Dismissal = d.dismissal(v)
			report.Findings = append(report.Findings, v.findings(common, byRef)...)
		}
	}
	return report, nil
}

// addClaimTo records which image the document describes, if any.
func (d cycloneDX) addClaimTo(report *Report) {
	image := d.Metadata.Component
	if image.Type != "container" {
		return
	}

	// After the scan of another tool's SBOM, or of SPDX, Grype derives the reference from something else than the ID.
	imageID := image.Properties.trivyImageID
	if slices.ContainsFunc(d.Components, func(c *component) bool { return c != nil && c.Properties.isFromSyft }) {
		imageID = cmp.Or(imageID, image.Ref)
	}
	report.addClaim(imageID, image.PURL, image.Version, image.Name)
}

// kind tells SBOMs, scans and VEX documents apart by their content, because CycloneDX has no field for that.
func (d cycloneDX) kind(tool string) Kind {
	// An empty list of vulnerabilities proves a clean scan only for Grype. Trivy writes an empty list even if it hasn't
	// scanned.
	if len(d.Vulnerabilities) == 0 {
		if tool == "grype" {
			return KindScan
		}
		return KindSBOM
	}

	lacksVerdict := func(v *vulnerability) bool { return v.Analysis.status() == "" }
	if slices.ContainsFunc(d.Vulnerabilities, lacksVerdict) {
		return KindScan
	}

	// A scan whose findings have all been triaged is still a scan.
	isOpen := func(v *vulnerability) bool { return len(v.Ratings) > 0 && !v.Analysis.status().Dismisses() }
	hasFindings := slices.Contains(vulnerabilityScanners, tool) || slices.ContainsFunc(d.Vulnerabilities, isOpen)
	if hasFindings && len(d.Components) > 0 {
		return KindScan
	}
	return KindVEX
}

// packages flattens the tree of components, leaving out files. It also indexes the packages by their bom-ref, which is
// how vulnerabilities refer to them.
func (d cycloneDX) packages() ([]Package, map[string]Component, error) {
	var packages []Package
	byRef := make(map[string]Component)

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
			byRef[c.Ref] = Component{ID: identifier(c.PURL), Name: pkg.Name, Version: pkg.Version}
			packages = append(packages, pkg)
		}
	}
	return packages, byRef, nil
}

// tool returns the name and version of the tool that produced the document, if they are known. It picks the last
// tool in the list, because a scanner adds itself after the tool that wrote the SBOM.
func (d cycloneDX) tool() (name, version string) {
	var tools struct {
		Components []struct{ Name, Version string } `json:"components"`
	}
	if err := json.Unmarshal(d.Metadata.Tools, &tools); err != nil {
		// Before CycloneDX 1.5, the tools are a plain array. They are optional, so another error is ignored.
		_ = json.Unmarshal(d.Metadata.Tools, &tools.Components)
	}
	if len(tools.Components) == 0 {
		return "", ""
	}

	last := tools.Components[len(tools.Components)-1]
	return last.Name, last.Version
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

// describe returns a Finding with the fields that all affected packages share.
func (v *vulnerability) describe(tool string) Finding {
	var links []string
	for _, advisory := range v.Advisories {
		links = append(links, advisory.URL)
	}

	// Trivy's source is the home page of a database, and not the advisory.
	address := advisoryURL(links...)
	if tool != "trivy" {
		address = cmp.Or(advisoryURL(v.Source.URL), address)
	}

	aliases := slices.Concat(v.referencedIDs(), linkedCVEs(v.ID, links), []string{idInURL(v.Source.URL)})
	return Finding{
		ID:       shortLine(v.ID),
		Severity: cmp.Or(v.severity(tool), v.scoredSeverity()),
		Title:    shortLine(v.Description),
		Aliases:  aliasesOf(v.ID, aliases...),
		CVEs:     mentionedCVEs(v.ID, v.Description, links),
		URL:      address,
	}
}

// referencedIDs returns the IDs that the document declares as equivalent to that of the vulnerability.
func (v *vulnerability) referencedIDs() []string {
	var ids []string
	for _, reference := range v.References {
		ids = append(ids, reference.ID)
	}
	return ids
}

// severity picks the rating that the scanner itself shows. Trivy lists the ratings of all vendors, and prefers the
// vulnerability's source, then GitHub for a GHSA, and then the NVD. Without such a rating, the worst one counts.
func (v *vulnerability) severity(tool string) Severity {
	if severity, ok := v.ratingBy(v.Source.Name); ok {
		return severity
	}

	if tool == "trivy" {
		if severity, _ := v.ratingBy("ghsa"); severity != Unknown && strings.HasPrefix(v.ID, "GHSA-") {
			return severity
		}
		if severity, _ := v.ratingBy("nvd"); severity != Unknown {
			return severity
		}
	}

	worst := Unknown
	for _, rating := range v.Ratings {
		worst = max(worst, parseSeverity(rating.Severity))
	}
	return worst
}

// scoredSeverity returns the worst severity that a CVSS score or vector implies. Other methods have other scales.
func (v *vulnerability) scoredSeverity() Severity {
	worst := Unknown
	for _, rating := range v.Ratings {
		if rating.Method == "" || strings.HasPrefix(rating.Method, "CVSS") {
			score, _ := rating.Score.Float64()
			worst = max(worst, severityOfScore(score))
		}
		worst = max(worst, severityOfScore(scoreOfVector(rating.Vector)))
	}
	return worst
}

// ratingBy returns the severity that a source has assigned. A CVSS 2 rating counts only if the source has no other.
func (v *vulnerability) ratingBy(source string) (severity Severity, found bool) {
	var legacy Severity

	for _, rating := range v.Ratings {
		if source == "" || rating.Severity == "" || !strings.EqualFold(rating.Source.Name, source) {
			continue
		}

		found = true
		if rating.Method == "CVSSv2" {
			legacy = max(legacy, parseSeverity(rating.Severity))
		} else {
			severity = max(severity, parseSeverity(rating.Severity))
		}
	}
	return cmp.Or(severity, legacy), found
}

// recommendedVersions returns the fixed versions by package name. Trivy has them only in a recommendation such as
// "Upgrade libc6 to version 1.1; Upgrade libc-bin to version 1.1".
func (v *vulnerability) recommendedVersions() map[string]string {
	versions := make(map[string]string)

	for sentence := range strings.SplitSeq(v.Recommendation, "; ") {
		rest, isUpgrade := strings.CutPrefix(sentence, "Upgrade ")
		name, version, hasVersion := strings.Cut(rest, " to version ")
		if !isUpgrade || !hasVersion || len(versions) >= maxEntries {
			continue
		}

		name = groupWithSlash(name)
		if earlier := versions[name]; earlier != "" {
			version = earlier + ", " + version
		}
		versions[name] = shortLine(version)
	}
	return versions
}

// groupWithSlash converts Maven's GROUP:NAME to GROUP/NAME, which is how components are named.
func groupWithSlash(name string) string { return strings.ReplaceAll(name, ":", "/") }

// findings returns a copy of common for each affected package, or just common if the vulnerability names no package.
func (v *vulnerability) findings(common Finding, byRef map[string]Component) []Finding {
	if len(v.Affects) == 0 {
		return []Finding{common}
	}

	recommended := v.recommendedVersions()

	var findings []Finding
	for _, affected := range v.Affects {
		var fixed []string
		for _, version := range affected.Versions {
			if version.Status == "unaffected" {
				fixed = append(fixed, cmp.Or(version.Version, firstVersion(version.Range)))
			}
		}

		pkg := byRef[localRef(affected.Ref)]
		finding := common
		finding.Package = cmp.Or(pkg.Name, shortLine(affected.Ref))
		finding.Version = pkg.Version
		finding.PURL = pkg.ID
		finding.Fixed = cmp.Or(shortLine(strings.Join(fixed, ", ")), recommended[groupWithSlash(finding.Package)])
		findings = append(findings, finding)
	}
	return findings
}

// firstVersion returns the first version in a version range, for example "1.2" for "vers:pypi/>=1.2|<2".
func firstVersion(versions string) string {
	versions, _, _ = strings.Cut(versions, "|")
	return strings.TrimPrefix(versions[strings.IndexByte(versions, '/')+1:], ">=")
}
