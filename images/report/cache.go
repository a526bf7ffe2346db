package report

import "github.com/opencontainers/go-digest"

// cacheSize is how many bytes the cached reports may take.
const cacheSize = 64 << 20

// cacheKey has the kind of parser too. Otherwise a wrong media type in one repository could hide a report in another.
type cacheKey struct {
	digest digest.Digest
	chart  bool
}

// parsed is the result of Parse or ParseChart.
type parsed struct {
	report *Report
	err    error
}

// size estimates the memory of a cached result, in bytes.
func (p parsed) size() int {
	const perResult, perPackage, perFinding = 1024, 64, 112
	if p.report == nil {
		return perResult
	}
	n := perResult
	for _, p := range p.report.Packages {
		n += perPackage + len(p.Name) + len(p.Version) + len(p.License)
	}
	for _, f := range p.report.Findings {
		n += perFinding + len(f.ID) + len(f.Package) + len(f.Version) + len(f.Fixed) + len(f.Title)
	}
	if c := p.report.Chart; c != nil {
		n += len(c.Readme) + len(c.Values)
	}
	return n
}
