package scanners

import (
	"maps"
	"testing"

	"pier/cmd/pier/scan"
	"pier/images/report"
)

// exampleCounts is the number of findings of each severity in the example image.
var exampleCounts = tally{Critical: 2, High: 2, Medium: 1, Low: 2, Unknown: 1}

// extensions are the file extensions of the recorded formats: the scanner's own, CycloneDX and SARIF.
var extensions = []string{".json", ".cdx.json", ".sarif.json"}

func TestRecordedScannerOutputIsParsed(t *testing.T) {
	for _, tool := range scan.Tools {
		want := ownFindings(t, recorded(t, tool+".json"))
		if counts := countsOf(want); counts != exampleCounts {
			t.Fatalf("findings in the recorded report of %s = %+v, want %+v", tool, counts, exampleCounts)
		}

		for _, extension := range extensions {
			t.Run(tool+extension, func(t *testing.T) {
				parsed, err := report.Parse(recorded(t, tool+extension))
				must(t, err)

				got := map[finding]int{}
				for _, f := range parsed.Findings {
					got[finding{f.ID, f.Package, f.Version, f.Severity.String(), f.Fixed}]++
				}

				want := want
				if tool == "grype" && parsed.Format == "SARIF" {
					want = unknownAsLow(want)
				}

				if !maps.Equal(got, want) {
					t.Errorf("findings that Pier parsed from the report =\n%v, want the scanner's own findings\n%v", got, want)
				}
				if !parsed.Scanned || parsed.ToolName != tool {
					t.Errorf("the output was parsed as the kind %q by the tool %q, want a scan by %q",
						parsed.Kind, parsed.ToolName, tool)
				}
			})
		}
	}
}

// unknownAsLow changes the severity unknown to low, as Grype 0.121.3 does when it writes SARIF.
func unknownAsLow(findings map[finding]int) map[finding]int {
	rated := map[finding]int{}
	for f, count := range findings {
		if f.severity == "unknown" {
			f.severity = "low"
		}
		rated[f] = count
	}
	return rated
}
