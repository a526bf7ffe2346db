package report

import (
	"cmp"
	"slices"
	"strings"
)

// maxMergedAliases limits the aliases that a finding collects from several reports.
const maxMergedAliases = 32

// IDs returns the ID of the vulnerability, followed by its aliases.
func (r Result) IDs() []string {
	return append([]string{r.ID}, r.Aliases...)
}

// Summary returns the findings of this document alone, without the VEX statements of other documents.
func (a *Attached) Summary() Summary {
	summary := Summary{Documents: []*Attached{a}, Scanned: a.Scanned}
	summary.setResults(a.results())
	return summary
}

func (a *Attached) results() []Result {
	results := make([]Result, len(a.Findings))
	for i, finding := range a.Findings {
		results[i] = Result{Finding: finding, Source: a}
		if finding.Dismissal != nil {
			results[i].DismissedIn = a
		}
	}
	return results
}

// findingKey names a vulnerability in a package. Findings from different reports are the same if they share a key.
type findingKey struct{ id, pkg, version string }

// keys returns the keys of a finding. Scanners name some packages differently, but agree on their package URLs.
func (r Result) keys() []findingKey {
	purlName, purlVersion := splitPackageURL(r.PURL)

	var keys []findingKey
	for _, id := range r.IDs() {
		id = strings.ToUpper(id)
		keys = append(keys, findingKey{id: id, pkg: strings.ToLower(groupWithSlash(r.Package)), version: r.Version})
		if purlName != "" {
			keys = append(keys, findingKey{id: id, pkg: purlName, version: cmp.Or(purlVersion, r.Version)})
		}
	}
	return keys
}

// mergeResults merges the findings of several scans or platforms, and sorts them by severity. Findings within one list
// are never merged with each other, so that the counts of a single report equal the scanner's own.
func mergeResults(lists [][]Result) []Result {
	if len(lists) == 1 {
		return lists[0]
	}

	m := merger{positions: make(map[findingKey][]int)}
	for _, list := range lists {
		m.add(list)
	}

	slices.SortStableFunc(m.results, func(a, b Result) int {
		return cmp.Or(cmp.Compare(b.Severity, a.Severity), cmp.Compare(a.Package, b.Package), cmp.Compare(a.ID, b.ID))
	})
	return m.results
}

// merger pairs each finding of a list with at most one finding of the earlier lists.
type merger struct {
	results   []Result
	positions map[findingKey][]int // the indexes in results that have a key

	taken    map[int]bool       // the results that already stand for a finding of the current list
	examined map[findingKey]int // how many positions of a key are known to be taken
}

func (m *merger) add(list []Result) {
	m.taken = make(map[int]bool, len(list))
	m.examined = make(map[findingKey]int)

	for _, result := range list {
		keys := result.keys()

		position, found := m.findPartner(keys)
		if found {
			m.results[position] = mergePair(m.results[position], result)
		} else {
			position = len(m.results)
			m.results = append(m.results, result)
		}

		m.taken[position] = true
		for _, key := range keys {
			m.positions[key] = append(m.positions[key], position)
		}
	}
}

// findPartner returns the position of a result that has one of the keys, and that isn't taken yet.
func (m *merger) findPartner(keys []findingKey) (int, bool) {
	for _, key := range keys {
		for _, position := range m.positions[key][m.examined[key]:] {
			if !m.taken[position] {
				return position, true
			}
			m.examined[key]++
		}
	}
	return 0, false
}

// mergePair merges two reports of the same finding. The more alarming one wins, and the other fills its gaps.
func mergePair(kept, other Result) Result {
	isWorse := other.Severity > kept.Severity
	if (kept.Dismissal == nil) != (other.Dismissal == nil) {
		isWorse = other.Dismissal == nil
	}
	if isWorse {
		kept, other = other, kept
	}

	aliases := union(kept.IDs(), other.IDs())[1:]
	kept.Aliases = aliases[:min(len(aliases), maxMergedAliases)]
	kept.Fixed = cmp.Or(kept.Fixed, other.Fixed)
	kept.Title = cmp.Or(kept.Title, other.Title)
	kept.URL = cmp.Or(kept.URL, other.URL)
	kept.CVEs = union(kept.CVEs, other.CVEs)
	kept.Program = cmp.Or(kept.Program, other.Program)
	kept.PURL = cmp.Or(kept.PURL, other.PURL)
	return kept
}
