package report

import (
	"cmp"
	"strconv"
	"strings"
)

// trivyJSON holds the fields that Pier reads from the output of `trivy --format json`, in schema version 2.
type trivyJSON struct {
	SchemaVersion int
	ArtifactName  string
	ArtifactType  string
	CreatedAt     string
	// CycloneDX has a field "metadata". The decoder prefers the field whose case matches.
	Target  trivyTarget `json:"Metadata"`
	Trivy   struct{ Version string }
	Results []*trivyResult
}

// trivyTarget describes what Trivy has scanned.
type trivyTarget struct {
	OS          struct{ EOSL bool }
	ImageID     string
	RepoDigests []string
}

// trivyResult describes one target, such as the operating system or a lock file.
type trivyResult struct {
	Target, Class   string
	Packages        []*trivyPackage
	Vulnerabilities []*trivyVulnerability

	// Suppressed is written only with --show-suppressed.
	Suppressed []*struct {
		Type, Statement, Source string

		Status  Status
		Finding *trivyVulnerability
	} `json:"ExperimentalModifiedFindings"`
}

type trivyPackage struct {
	Name, Version, Release, Relationship string

	Identifier struct{ PURL string }
	Epoch      int
	Licenses   []string
}

type trivyVulnerability struct {
	VulnerabilityID, Severity, Title, Description, PrimaryURL string
	PkgName, PkgPath, InstalledVersion, FixedVersion          string

	PkgIdentifier         struct{ PURL string }
	VendorIDs, References []string
	CVSS                  struct {
		NVD, GHSA, RedHat struct{ V40Score, V3Score, V2Score float64 }
	}
}

// isTrivy looks at more than the schema version, because an image manifest has that field too.
func (d trivyJSON) isTrivy() bool {
	return d.SchemaVersion == 2 && (d.ArtifactName != "" || d.Trivy.Version != "" || d.Results != nil)
}

// report converts the document to a Report, leaving out secrets, misconfigurations and license findings.
//
// Trivy doesn't record which of its scanners ran, so a document counts as a scan if Trivy has looked at the packages.
// That rules out `trivy config`, but not `trivy image --scanners secret`, whose output equals that of a clean scan.
func (d trivyJSON) report() (*Report, error) {
	report := &Report{Format: "Trivy JSON", Kind: KindAnalysis}
	report.setTool("trivy", d.Trivy.Version)
	report.Timestamp = firstTime(d.CreatedAt)
	report.OfSource = d.ArtifactType == "filesystem" || d.ArtifactType == "repository"
	report.addClaim(d.Target.ImageID, d.Target.RepoDigests...)

	// Releases that record their version list all packages by default, so Trivy has found none in this image.
	isImageOrSBOM := d.ArtifactType == "container_image" || d.ArtifactType == "cyclonedx" || d.ArtifactType == "spdx"
	if isImageOrSBOM && d.Trivy.Version != "" && len(d.Results) == 0 {
		report.Kind = KindScan
		report.Limitation = NoPackages
	}
	if d.Target.OS.EOSL {
		report.Limitation = EndOfLife
	}

	for _, result := range d.Results {
		if result == nil {
			continue
		}
		if err := result.addTo(report); err != nil {
			return nil, err
		}

		isForPackages := result.Class == "os-pkgs" || result.Class == "lang-pkgs"
		if isForPackages || result.Vulnerabilities != nil || len(report.Findings) > 0 {
			report.Kind = KindScan
		}
	}
	return report, nil
}

// addTo adds the packages and vulnerabilities of the result to a report.
func (r *trivyResult) addTo(report *Report) error {
	added := len(r.Packages) + len(r.Vulnerabilities) + len(r.Suppressed)
	if len(report.Packages)+len(report.Findings)+added > maxEntries {
		return errTooMany
	}

	for _, pkg := range r.Packages {
		if pkg != nil {
			report.Packages = append(report.Packages, pkg.describe())
		}
	}

	program := r.program()
	file := r.Target
	if r.Class == "os-pkgs" {
		file = "" // This target is the name of the image.
	}

	for _, v := range r.Vulnerabilities {
		if v == nil || v.VulnerabilityID == "" {
			return errNoID
		}

		finding := v.finding(file)
		finding.Program = program
		report.Findings = append(report.Findings, finding)
	}

	for _, entry := range r.Suppressed {
		if entry == nil || entry.Type != "vulnerability" || entry.Finding == nil {
			continue
		}

		finding := entry.Finding.finding(file)
		finding.Dismissal = &Dismissal{
			Status: suppressedStatus(entry.Status),
			Reason: shortLine(cmp.Or(entry.Statement, entry.Source)),
		}
		report.Findings = append(report.Findings, finding)
	}
	return nil
}

// program returns the package URL of the target's root package, which is the main module of a Go program, or "".
func (r *trivyResult) program() string {
	for _, pkg := range r.Packages {
		if pkg != nil && pkg.Relationship == "root" {
			return identifier(pkg.Identifier.PURL)
		}
	}
	return ""
}

// describe returns the package with its full version, which is how Trivy's findings spell it.
func (p *trivyPackage) describe() Package {
	version := p.Version
	if p.Epoch != 0 {
		version = strconv.Itoa(p.Epoch) + ":" + version
	}
	if p.Release != "" {
		version += "-" + p.Release
	}

	return Package{
		Name:    shortLine(p.Name),
		Version: shortLine(version),
		License: shortLine(strings.Join(p.Licenses, ", ")),
	}
}

func (v *trivyVulnerability) finding(file string) Finding {
	var aliases []string
	for _, id := range v.VendorIDs {
		if singleVulnerability.MatchString(id) {
			aliases = append(aliases, id)
		}
	}

	cvss := cmp.Or(v.CVSS.NVD, v.CVSS.GHSA, v.CVSS.RedHat)
	scored := severityOfScore(cmp.Or(cvss.V3Score, cvss.V40Score, cvss.V2Score))

	return Finding{
		ID:       shortLine(v.VulnerabilityID),
		Severity: cmp.Or(parseSeverity(v.Severity), scored),
		Package:  shortLine(v.PkgName),
		Version:  shortLine(v.InstalledVersion),
		Fixed:    shortLine(v.FixedVersion),
		Title:    shortLine(cmp.Or(v.Title, v.Description)),
		Aliases:  aliasesOf(v.VulnerabilityID, append(aliases, linkedCVEs(v.VulnerabilityID, v.References)...)...),
		CVEs:     mentionedCVEs(v.VulnerabilityID, v.Description, v.References),
		URL:      cmp.Or(advisoryURL(v.PrimaryURL), advisoryURL(v.References...)),
		PURL:     identifier(v.PkgIdentifier.PURL),
		Location: shortLine(cmp.Or(v.PkgPath, file)),
	}
}
