package report

import (
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
)

// maxIdentifier limits the length of URLs and package URLs in bytes. They are often longer than maxText.
const maxIdentifier = 1000

var (
	// singleVulnerability matches the IDs that stand for one vulnerability. The advisories of Linux distributions, such
	// as DSA-1234, often cover several.
	singleVulnerability = regexp.MustCompile(`^((CVE|GO|PYSEC|RUSTSEC)-\d+-\d+|GHSA(-\w{4}){3})$`)

	cvePattern = regexp.MustCompile(`CVE-\d{4}-\d{4,}`)

	// vulnerabilityScanners lists the tools that are known to scan for vulnerabilities, as toolName spells them.
	vulnerabilityScanners = []string{
		"grype", "trivy", "docker scout", "osv-scanner", "snyk container", "snyk open source", "dependency-check",
	}

	// versionSuffix matches the version in "grype 0.121.3" and "buildkit-v0.20.0".
	versionSuffix = regexp.MustCompile(`[- @/]v?\d.*$`)
)

// setTool records the tool that produced the document. Some formats have the version as a part of the name.
func (r *Report) setTool(name, version string) {
	r.Tool = shortLine(name + " " + version)
	r.ToolName = toolName(name)
}

// toolName returns the name of a tool in lower case and without a version.
func toolName(name string) string {
	return versionSuffix.ReplaceAllString(shortLine(strings.ToLower(name)), "")
}

// identifier truncates a package URL or another ID to about maxIdentifier bytes.
func identifier(text string) string {
	if len(text) > maxIdentifier {
		return strings.ToValidUTF8(text[:maxIdentifier], "") + "…"
	}
	return strings.Clone(text)
}

// advisoryURL returns the first candidate that a page can safely link to, or "" if there is none.
func advisoryURL(candidates ...string) string {
	for _, candidate := range candidates {
		isWeb := strings.HasPrefix(candidate, "https://") || strings.HasPrefix(candidate, "http://")
		if !isWeb || len(candidate) > maxIdentifier {
			continue
		}

		address, err := url.Parse(candidate)
		if err == nil && address.Host != "" && address.User == nil {
			return candidate
		}
	}
	return ""
}

// idInURL returns the vulnerability ID that the address of an advisory ends with, or "" if there is none.
func idInURL(address string) string {
	if id := path.Base(address); singleVulnerability.MatchString(id) {
		return id
	}
	return ""
}

// linkedCVEs returns the CVEs whose NVD pages an advisory links to, which is how some reports give the CVE behind a
// GHSA. It returns nothing if id is itself a CVE, because a link to another CVE means a different vulnerability.
func linkedCVEs(id string, links []string) []string {
	if strings.HasPrefix(id, "CVE-") {
		return nil
	}

	var ids []string
	for _, link := range links {
		if strings.Contains(link, "/vuln/detail/CVE-") {
			ids = append(ids, idInURL(link))
		}
	}
	return ids
}

// mentionedCVEs returns the CVEs in the description and the links of a vendor's advisory, such as SUSE-SU-2026:1-1. It
// returns nothing for the ID of a single vulnerability, whose texts may mention unrelated ones.
func mentionedCVEs(id, description string, links []string) []string {
	if strings.HasPrefix(id, "CVE-") || singleVulnerability.MatchString(id) {
		return nil
	}
	return aliasesOf(id, cvePattern.FindAllString(description+" "+strings.Join(links, " "), maxEntries)...)
}

// separateCVEs moves the CVEs out of the aliases if there are several, because those aren't the same vulnerability.
func (f *Finding) separateCVEs() {
	isCVE := func(id string) bool { return strings.HasPrefix(id, "CVE-") }

	cves := aliasesOf("", slices.DeleteFunc(f.Names(), func(id string) bool { return !isCVE(id) })...)
	if len(cves) > 1 {
		f.CVEs = cves
		f.Aliases = aliasesOf("", slices.DeleteFunc(slices.Clone(f.Aliases), isCVE)...)
	}
}

// Names returns all IDs by which a search finds the finding: its own, its aliases, and the CVEs of an advisory.
func (f Finding) Names() []string {
	return slices.Concat([]string{f.ID}, f.Aliases, f.CVEs)
}

// aliasesOf returns the distinct candidates other than id itself, sorted.
func aliasesOf(id string, candidates ...string) []string {
	var aliases []string
	for _, candidate := range candidates {
		if alias := shortLine(candidate); alias != "" && !strings.EqualFold(alias, id) {
			aliases = append(aliases, alias)
		}
	}

	slices.Sort(aliases)
	return slices.Clone(slices.Compact(aliases))
}

// reasonOf joins a VEX justification such as code_not_reachable and an explanation in free text. Either may be empty.
func reasonOf(justification, explanation string) string {
	justification = strings.ReplaceAll(justification, "_", " ")
	if justification != "" && explanation != "" {
		justification += ": "
	}
	return shortLine(justification + explanation)
}

// firstTime returns the first candidate that is an RFC 3339 time, or else the zero time.
func firstTime(candidates ...string) time.Time {
	for _, candidate := range candidates {
		if candidate == "" || len(candidate) > maxText {
			continue
		}
		if t, err := time.Parse(time.RFC3339, candidate); err == nil {
			return t.UTC()
		}
	}
	return time.Time{}
}

// suppressedStatus returns the status of a finding that a scanner has suppressed, given its VEX status, if any.
func suppressedStatus(status Status) Status {
	if status.Dismisses() {
		return status
	}
	return StatusIgnored
}
