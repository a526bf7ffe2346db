package report

import (
	"cmp"
	"hash/maphash"
	"slices"
	"strings"
)

// maxMergedAliases limits the aliases that a finding collects from several reports.
const maxMergedAliases = 32

// IDs returns the ID of the vulnerability, followed by its aliases.
func (f Finding) IDs() []string {
	return append([]string{f.ID}, f.Aliases...)
}

// detached returns a copy of the finding with the result's dismissal, which keeps no document in memory.
func (r Result) detached() Finding {
	finding := *r.Finding
	finding.Dismissal = r.Dismissal
	return finding
}

// Summary returns the findings of this document alone, without the VEX statements of other documents.
func (a *Attached) Summary() Summary {
	summary := Summary{Documents: []*Attached{a}, Scanned: a.Scanned}
	summary.setResults(a.results())
	return summary
}

func (a *Attached) results() []Result {
	results := make([]Result, len(a.Findings))
	for i := range a.Findings {
		finding := &a.Findings[i]
		results[i] = Result{Finding: finding, Dismissal: finding.Dismissal, Source: a}
		if finding.Dismissal != nil {
			results[i].DismissedIn = a
		}
	}
	return results
}

// resultsOf returns a list of findings for each scan.
func resultsOf(scans []*Attached) [][]Result {
	var lists [][]Result
	for _, scan := range scans {
		lists = append(lists, scan.results())
	}
	return lists
}

// findingKey names a vulnerability in a package. Findings from different reports are the same if they share a key.
type findingKey struct{ id, pkg, version string }

// keyHash stands for a findingKey in a map, which would otherwise take more memory than the findings. It has 64 bits
// and a random seed, so a collision is neither to be expected nor can a report provoke one.
type keyHash uint64

// keyHasher computes the keys of findings. Only the results of the same keyHasher can be compared.
type keyHasher struct {
	seed   maphash.Seed
	hashes []keyHash
}

func newKeyHasher() *keyHasher { return &keyHasher{seed: maphash.MakeSeed()} }

// keysOf returns the keys of a finding, in a slice that the next call overwrites. Scanners name some packages
// differently, but agree on their package URLs.
func (h *keyHasher) keysOf(f *Finding) []keyHash {
	name := strings.ToLower(groupWithSlash(f.Package))
	purlName, purlVersion := splitPackageURL(f.PURL)

	add := func(id string) {
		id = strings.ToUpper(id)
		h.add(findingKey{id: id, pkg: name, version: f.Version})
		if purlName != "" {
			h.add(findingKey{id: id, pkg: purlName, version: cmp.Or(purlVersion, f.Version)})
		}
	}

	h.hashes = h.hashes[:0]
	add(f.ID)
	for _, alias := range f.Aliases {
		add(alias)
	}
	return h.hashes
}

func (h *keyHasher) add(key findingKey) {
	h.hashes = append(h.hashes, keyHash(maphash.Comparable(h.seed, key)))
}

// mergeResults merges the findings of several scans or platforms, and sorts them by severity. Findings within one list
// are never merged with each other, so that the counts of a single report equal the scanner's own.
func mergeResults(lists [][]Result) []Result {
	if len(lists) == 1 {
		return lists[0]
	}

	m := merger{hasher: newKeyHasher(), first: make(map[keyHash]int32), further: make(map[keyHash][]int32)}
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
	hasher  *keyHasher
	results []Result
	// first holds the first index in results that has a key, and further holds the others. Most keys have only one.
	first   map[keyHash]int32
	further map[keyHash][]int32

	taken    []bool          // whether a result already stands for a finding of the current list
	examined map[keyHash]int // how many further positions of a key are known to be taken
}

func (m *merger) add(list []Result) {
	clear(m.taken)
	m.examined = make(map[keyHash]int)

	for _, result := range list {
		keys := m.hasher.keysOf(result.Finding)

		position, found := m.findPartner(keys)
		if found {
			m.results[position] = mergePair(m.results[position], result)
		} else {
			position = int32(len(m.results))
			m.results = append(m.results, result)
			m.taken = append(m.taken, false)
		}

		m.taken[position] = true
		for _, key := range keys {
			m.index(key, position)
		}
	}
}

func (m *merger) index(key keyHash, position int32) {
	first, isKnown := m.first[key]
	if !isKnown {
		m.first[key] = position
	} else if first != position {
		m.further[key] = append(m.further[key], position)
	}
}

// findPartner returns the position of a result that has one of the keys, and that isn't taken yet.
func (m *merger) findPartner(keys []keyHash) (int32, bool) {
	for _, key := range keys {
		if first, isKnown := m.first[key]; isKnown && !m.taken[first] {
			return first, true
		}

		for _, position := range m.further[key][m.examined[key]:] {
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

	if kept.lacksAnyOf(other.Finding) {
		kept.Finding = kept.filledFrom(other.Finding)
	}
	return kept
}

// lacksAnyOf reports whether filledFrom may add something. The platforms of an image mostly have equal findings, which
// then need no memory for a copy.
func (f *Finding) lacksAnyOf(other *Finding) bool {
	lacks := func(own, others string) bool { return own == "" && others != "" }
	hasSameIDs := f.ID == other.ID && slices.Equal(f.Aliases, other.Aliases) && slices.Equal(f.CVEs, other.CVEs)

	return !hasSameIDs || lacks(f.Fixed, other.Fixed) || lacks(f.Title, other.Title) || lacks(f.URL, other.URL) ||
		lacks(f.Program, other.Program) || lacks(f.PURL, other.PURL)
}

// filledFrom returns a copy of the finding whose gaps are filled from another report of it.
func (f *Finding) filledFrom(other *Finding) *Finding {
	aliases := union(f.IDs(), other.IDs())[1:]

	filled := *f
	filled.Aliases = aliases[:min(len(aliases), maxMergedAliases)]
	filled.Fixed = cmp.Or(f.Fixed, other.Fixed)
	filled.Title = cmp.Or(f.Title, other.Title)
	filled.URL = cmp.Or(f.URL, other.URL)
	filled.CVEs = union(f.CVEs, other.CVEs)
	filled.Program = cmp.Or(f.Program, other.Program)
	filled.PURL = cmp.Or(f.PURL, other.PURL)
	return &filled
}
