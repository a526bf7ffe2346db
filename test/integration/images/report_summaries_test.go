package images_test

import (
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/images/inspect"
	"pier/images/report"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestPartlyScannedIndexIsNotSummarizedAsScanned(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		node := f.Nodes[0]

		amd := f.PushPlatform("app", "amd64")
		arm := f.PushPlatform("app", "arm64")
		index := f.PushIndex("app", "1", amd, arm)
		scan := f.PushFile("app", apitest.File{
			Type:    "application/vnd.cyclonedx+json",
			Content: scanOf(1, 1),
			Subject: arm.Digest,
		})

		selected := report.Selection{Repo: "app", Image: index.Digest}
		if whole := summaryOf(f, selected); len(whole.Findings) != 1 || whole.Scanned {
			t.Errorf("the summary of a partly scanned index = %+v, want one finding and Scanned = false", whole)
		}
		for platform, want := range map[digest.Digest]bool{amd.Digest: false, arm.Digest: true} {
			selected.Platform = platform
			if scanned := summaryOf(f, selected).Scanned; scanned != want {
				t.Errorf("the platform %s is scanned = %t, want %t", platform, scanned, want)
			}
		}

		info, err := node.State.StatManifest("app", scan)
		f.Must(info, err)
		manifest := node.Images.Inspector.ForDisplay(t.Context(), "app").Manifest(scan, inspect.MaxListed)
		artifact, done := node.Images.Reports.ReadArtifact(t.Context(), "app", info, manifest)
		defer done()

		if len(artifact.Documents) != 1 {
			t.Errorf("the scan's artifact is %+v, want one document", artifact)
		}
	})
}
