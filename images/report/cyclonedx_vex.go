package report

import (
	"cmp"
	"net/url"
	"slices"
	"strings"
)

// impactAnalysis is the verdict on a vulnerability in a CycloneDX document.
type impactAnalysis struct{ State, Justification, Detail, FirstIssued, LastUpdated string }

var analysisStates = map[string]Status{
	"not_affected":           StatusNotAffected,
	"false_positive":         StatusNotAffected,
	"resolved":               StatusFixed,
	"resolved_with_pedigree": StatusFixed,
	"exploitable":            StatusAffected,
	"in_triage":              StatusUnderInvestigation,
}

// status returns "" if there is no analysis, or if its state is unknown.
func (a *impactAnalysis) status() Status {
	if a == nil {
		return ""
	}
	return analysisStates[a.State]
}

// author returns the person or organization that the document names as its author, or "".
func (d cycloneDX) author() string {
	name := cmp.Or(d.Metadata.Manufacturer.Name, d.Metadata.Supplier.Name)
	if authors := d.Metadata.Authors; len(authors) > 0 {
		name = cmp.Or(authors[0].Name, authors[0].Email, name)
	}
	return shortLine(name)
}

// verdict returns the analysis of a vulnerability, which must have one, as a Statement without products.
func (d cycloneDX) verdict(v *vulnerability) Statement {
	a := v.Analysis
	return Statement{
		ID:      shortLine(v.ID),
		Aliases: aliasesOf(v.ID, v.referencedIDs()...),
		Status:  a.status(),
		Author:  d.author(),
		Reason:  reasonOf(a.Justification, a.Detail),
		Time:    firstTime(a.LastUpdated, a.FirstIssued, d.Metadata.Timestamp),
	}
}

// dismissal returns nil unless the document itself dismisses the vulnerability.
func (d cycloneDX) dismissal(v *vulnerability) *Dismissal {
	if !v.Analysis.status().Dismisses() {
		return nil
	}

	verdict := d.verdict(v)
	return &Dismissal{Status: verdict.Status, Author: verdict.Author, Reason: verdict.Reason, Time: verdict.Time}
}

// products returns what the analysis of a vulnerability is about.
func (d cycloneDX) products(v *vulnerability, byRef map[string]Component) []Product {
	var products []Product

	for _, affected := range v.Affects {
		ref := localRef(affected.Ref)
		target := byRef[ref]

		if subject := d.Metadata.Component; ref != "" && ref == subject.Ref {
			target = Component{ID: identifier(subject.PURL), Name: shortLine(subject.Name), Version: shortLine(subject.Version)}

			// The leading slash marks the name as that of an image rather than a package.
			isImage := subject.Type == "container" || subject.Type == "application"
			if isImage && subject.PURL == "" {
				target.Name = "/" + target.Name
			}
		}
		target.ID = cmp.Or(target.ID, identifier(ref))

		if len(affected.Versions) == 0 {
			products = append(products, Product{Component: target})
		}
		for _, version := range coveredVersions(affected.Versions, v.Analysis.status()) {
			target.Version = version
			products = append(products, Product{Component: target})
		}
	}
	return products
}

// coveredVersions returns the versions that a verdict applies to. If the list tells unaffected versions from others, a
// dismissal covers only those. A range is returned as it is written, so it equals the version of no package.
func coveredVersions(versions []affectedVersion, status Status) []string {
	isUnaffected := func(v affectedVersion) bool { return v.Status == "unaffected" }
	onlyUnaffected := status.Dismisses() && slices.ContainsFunc(versions, isUnaffected)

	var covered []string
	for _, version := range versions {
		if !onlyUnaffected || isUnaffected(version) {
			covered = append(covered, shortLine(cmp.Or(version.Version, version.Range)))
		}
	}
	return covered
}

// localRef returns the bom-ref in a BOM-Link, which has the form urn:cdx:SERIAL/VERSION#REF. It returns any other
// reference unchanged.
func localRef(ref string) string {
	_, fragment, _ := strings.Cut(ref, "#")
	if !strings.HasPrefix(ref, "urn:cdx:") || fragment == "" {
		return ref
	}

	// Many producers append a package URL without escaping it again.
	unescaped, err := url.PathUnescape(fragment)
	if err != nil || strings.HasPrefix(fragment, "pkg:") {
		return fragment
	}
	return unescaped
}
