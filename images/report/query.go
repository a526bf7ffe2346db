package report

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strings"
)

// maxSearchText is the length of the longest search text, in bytes.
const maxSearchText = 200

// ErrSearchText is returned for a search text that is too long, or that is empty although no filter is set.
var ErrSearchText = errors.New("search for a package such as openssl, or a vulnerability such as CVE-2026-1234")

// Query says what a Search looks for. At least one field must be set. With Severity or Fixable, it selects only
// vulnerabilities that haven't been dismissed.
type Query struct {
	// Text is the ID or an alias of a vulnerability, part of a package name, or the name of a severity. A version beside
	// the name is ignored; see PackageNames.
	Text string
	// Severity is the name of the lowest severity to select.
	Severity string
	// Fixable selects only vulnerabilities that have a fixed version.
	Fixable bool
	// Aliases lists other IDs of the vulnerability that Text names.
	Aliases []string

	names  []string // the result of PackageNames
	ids    []string // the result of PossibleIDs
	folded []string // Text and names, after foldName
	bare   []string // the same, after withoutPunctuation
}

// normalized returns the query in lower case, or an error if it is invalid.
func (q Query) normalized() (Query, error) {
	q.Text = cleanSearchText(q.Text)
	q.Severity = strings.ToLower(q.Severity)

	if (q.Text == "" && !q.hasFilter()) || len(q.Text) > maxSearchText {
		return q, ErrSearchText
	}
	if q.Severity != "" && !slices.Contains(severityNames, q.Severity) {
		return q, fmt.Errorf("%.40q is not a severity; use critical, high, medium, low or unknown", q.Severity)
	}

	q.names = PackageNames(q.Text)
	q.ids = PossibleIDs(q.Text)
	for _, word := range append([]string{q.Text}, q.names...) {
		q.folded = append(q.folded, foldName(word))

		// An empty word matches every package, and a word of only punctuation must not.
		q.bare = append(q.bare, cmp.Or(withoutPunctuation(foldName(word)), word))
	}
	return q, nil
}

func (q Query) hasFilter() bool { return q.Severity != "" || q.Fixable }

// vulnerabilityID matches the usual forms of IDs in lower case, such as cve-2026-1234 and rhsa-2026:1234.
var vulnerabilityID = regexp.MustCompile(`^(cve|ghsa)-[a-z0-9-]*$|^[a-z-]+-\d{4}[-:]\d+$`)

// mayNamePackage reports whether a normalized query could be looking for a package, even one without findings.
func (q Query) mayNamePackage() bool {
	return !q.hasFilter() && !slices.Contains(severityNames, q.Text) && !vulnerabilityID.MatchString(q.Text)
}

func (q Query) matchesPackage(name string) bool {
	folded := foldName(name)
	bare := withoutPunctuation(folded)

	isInName := func(word string) bool { return strings.Contains(bare, word) }
	namesPath := func(word string) bool { return hasInPath(word, folded) }

	return slices.ContainsFunc(q.bare, isInName) || slices.ContainsFunc(q.folded, namesPath) ||
		isNameWithNumber(q.Text, strings.ToLower(name))
}

// hasID reports whether id is one of the Names of the finding, ignoring case.
func (f Finding) hasID(id string) bool {
	isID := func(other string) bool { return strings.EqualFold(other, id) }
	return isID(f.ID) || slices.ContainsFunc(f.Aliases, isID) || slices.ContainsFunc(f.CVEs, isID)
}

// Named returns the findings of the vulnerability with any of the given IDs. Dismissed findings come last.
func (s Summary) Named(ids ...string) []Result {
	var named []Result
	for _, list := range [][]Result{s.Findings, s.Dismissed} {
		for _, result := range list {
			if slices.ContainsFunc(ids, result.hasID) {
				named = append(named, result)
			}
		}
	}
	return named
}

func (q Query) matchesFinding(f Finding) bool {
	isOpen := f.Dismissal == nil
	hasID := f.hasID(q.Text) || slices.ContainsFunc(q.Aliases, f.hasID) || slices.ContainsFunc(q.ids, f.hasID)
	isNamed := hasID || (isOpen && strings.EqualFold(f.Severity.String(), q.Text))
	if !q.hasFilter() {
		return isNamed
	}

	passesFilter := isOpen && f.Severity >= parseSeverity(q.Severity) && (f.Fixed != "" || !q.Fixable)
	return passesFilter && (isNamed || q.matchesPackage(f.Package))
}

// results yields the findings and packages of one platform that match. A package is a Result without an ID.
func (q Query) results(summary Summary) iter.Seq[Result] {
	return func(yield func(Result) bool) {
		for _, list := range [][]Result{summary.Findings, summary.Dismissed} {
			for _, result := range list {
				if q.matchesFinding(result.detached()) && !yield(result) {
					return
				}
			}
		}

		if !q.hasFilter() {
			q.yieldPackages(summary, yield)
		}
	}
}

func (q Query) yieldPackages(summary Summary, yield func(Result) bool) {
	seen := make(map[Package]bool) // Scans and SBOMs usually list the same packages.
	offer := func(source *Attached, name, version string) (wantsMore bool) {
		pkg := Package{Name: name, Version: version}
		if !q.matchesPackage(name) || seen[pkg] {
			return true
		}

		seen[pkg] = true
		return yield(Result{Finding: &Finding{Package: name, Version: version}, Source: source})
	}

	for _, document := range slices.Concat(summary.OfKind(KindSBOM), summary.OfKind(KindScan)) {
		for _, pkg := range document.Packages {
			if !offer(document, pkg.Name, pkg.Version) {
				return
			}
		}
		for _, finding := range document.Findings {
			if !offer(document, finding.Package, finding.Version) {
				return
			}
		}
	}
}

// LinksIDs reports whether the finding gives several IDs for one vulnerability, unlike an advisory that covers several.
func (f Finding) LinksIDs() bool { return len(f.Aliases) > 0 && len(f.CVEs) == 0 }

// vulnerabilities returns one ID for each vulnerability of the finding. That is a CVE if possible, on which scanners
// agree best.
func (f Finding) vulnerabilities() []string {
	if len(f.CVEs) > 0 {
		return f.CVEs
	}

	ids := f.IDs()
	isCVE := func(id string) bool { return strings.HasPrefix(id, "CVE-") }
	if id := ids[max(slices.IndexFunc(ids, isCVE), 0)]; id != "" {
		return []string{id}
	}
	return nil
}
