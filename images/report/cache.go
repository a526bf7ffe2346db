package report

import "github.com/opencontainers/go-digest"

// cacheSize is how many bytes the cached reports may take.
const cacheSize = 64 << 20

// cacheKey identifies a blob and the parser that was used for it. If the key were only the digest, pushing the same
// blob with a wrong media type to one repository could hide its report in another.
type cacheKey struct {
	digest digest.Digest
	chart  bool
}

// parsed is the result of Parse or ParseChart.
type parsed struct {
	report *Report
	err    error
}

// size estimates how much memory a cached result uses, in bytes.
func (p parsed) size() int {
	const (
		perResult  = 1024
		perPackage = 64
		perFinding = 112
	)

	if p.report == nil {
		return perResult
	}

	size := perResult
	for _, pkg := range p.report.Packages {
		size += perPackage + len(pkg.Name) + len(pkg.Version) + len(pkg.License)
	}
	for _, f := range p.report.Findings {
		size += perFinding + len(f.ID) + len(f.Package) + len(f.Version) + len(f.Fixed) + len(f.Title)
	}
	if chart := p.report.Chart; chart != nil {
		size += len(chart.Readme) + len(chart.Values)
	}
	return size
}
