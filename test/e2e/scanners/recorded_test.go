package scanners

import (
	"encoding/json"
	"fmt"
	"maps"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/cmd/pier/scan"
	"pier/images/report"
	"pier/test/kit/harness"
	"pier/test/kit/image"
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

func TestRecordedReportsCountOnlyForTheirOwnImage(t *testing.T) {
	var grype struct {
		Source struct{ Target struct{ Config []byte } }
	}
	must(t, json.Unmarshal(recorded(t, "grype.json"), &grype))

	// The reports identify the image by its configuration, so any layer will do.
	config, layer := image.NewBlob(v1.MediaTypeImageConfig, grype.Source.Target.Config), image.RandomLayer(10)
	manifest := image.Manifest{Config: config.Descriptor, Layers: image.Descriptors(layer)}.Build()
	scanned := harness.Image{
		Tag: "1", Blobs: image.ByDigest(layer, config), Manifest: manifest.Body, Digest: manifest.Digest,
	}

	node := startNode(t)
	for _, name := range []string{"grype.json", "grype.cdx.json", "trivy.json", "trivy.cdx.json", "trivy.sarif.json"} {
		wantProofOnlyFor(t, node, scanned, name, recorded(t, name))
	}
}

// wantProofOnlyFor attaches a report to a copy of the scanned image and to another image. Only the first may then count
// as scanned.
func wantProofOnlyFor(t *testing.T, node *harness.Node, scanned harness.Image, what string, document []byte) {
	for wantUnscanned, img := range []harness.Image{scanned, harness.NewImage("", "1", 10)} {
		img.Repo = fmt.Sprintf("copy/%x", image.RandomBytes(8))
		must(t, node.Push(img))
		must(t, node.Push(harness.NewAttachment(img, "application/vnd.vuln+json", document)))

		found, err := client.Find.Do(t.Context(), node.Control(), client.FindRequest{Severity: "low", Pattern: img.Repo})
		must(t, err)
		if found.Searched.NotScanned != wantUnscanned || len(found.Matches) == 0 {
			t.Errorf("%s: the search covered %+v with %d matches, want %d unscanned images and the report's findings",
				what, found.Searched, len(found.Matches), wantUnscanned)
		}
	}
}
