package overview

import (
	"testing"

	"pier/images"
	"pier/images/report"
)

func TestOverviewKeepsCountsBeyondItsMemoryLimit(t *testing.T) {
	overview := New(nil, &images.Images{}, nil)
	scan := &countedScan{Counts: report.Counts{report.Critical: 1}}
	overview.index(scan, []report.Result{{Finding: &report.Finding{ID: "GHSA-1", Aliases: []string{"CVE-1"}}}})

	counted := &countedRepo{images: []countedImage{{scan: scan.within(2)}, {scan: scan.within(1)}}}
	view := SecurityView{overview: overview, repos: []viewedRepo{{counted: counted}}}

	found := view.Occurrences("cve-1")
	critical := view.WithSeverity(report.Critical).Len()
	if found.Affected.Len() != 1 || found.NotSearched != 1 || critical != 2 {
		t.Errorf("got %d affected, %d not searched and %d critical images, want 1, 1 and 2",
			found.Affected.Len(), found.NotSearched, critical)
	}
}
