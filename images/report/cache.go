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
	)

	if p.report == nil {
		return perResult
	}

	size := perResult
	for _, pkg := range p.report.Packages {
		size += perPackage + len(pkg.Name) + len(pkg.Version) + len(pkg.License)
	}
	for _, f := range p.report.Findings {
		size += f.size()
	}
	for _, s := range p.report.Statements {
		size += s.size()
	}
	if chart := p.report.Chart; chart != nil {
		size += textSize(chart.Name, chart.Version, chart.Readme, chart.Values)
	}
	return size
}

// size estimates how much memory the finding uses, in bytes.
func (f Finding) size() int {
	const otherFields = 72

	size := otherFields + textSize(f.Aliases...) + textSize(f.CVEs...)
	size += textSize(f.ID, f.Package, f.Version, f.Fixed, f.Title, f.URL, f.PURL, f.Location, f.Program)
	if f.Dismissal != nil {
		size += otherFields + textSize(f.Dismissal.Author, f.Dismissal.Reason)
	}
	return size
}

// size estimates how much memory the statement uses, in bytes.
func (s Statement) size() int {
	const otherFields = 96

	size := otherFields + textSize(s.ID, s.Author, s.Reason) + textSize(s.Aliases...)
	for _, product := range s.Products {
		size += otherFields + textSize(product.ID, product.Name, product.Version)
		for _, part := range product.Subcomponents {
			size += textSize(part.ID, part.Name, part.Version)
		}
	}
	return size
}

// textSize returns the size of strings in bytes, including their headers.
func textSize(texts ...string) int {
	const header = 16

	size := 0
	for _, text := range texts {
		size += header + len(text)
	}
	return size
}
