package report_test

import (
	"testing"

	"pier/images/inspect"
	"pier/images/report"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestSummariesOfAnIndex(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		node := f.Nodes[0]

		arm := f.PushPlatform("app", "arm64")
		index := f.PushIndex("app", "1", f.PushPlatform("app", "amd64"), arm)
		scan := f.PushFile("app", apitest.File{
			Type:    "application/vnd.cyclonedx+json",
			Content: scanOf(1, 1),
			Subject: arm.Digest,
		})

		summaries := node.Images.Reports.Summarize(t.Context(), "app", index.Digest)
		if worst := report.Worst(summaries).Scan; worst == nil || worst.Manifest != scan {
			t.Errorf("the worst scan is %+v", worst)
		}
		for platform, want := range map[string]bool{"linux/amd64": false, "linux/arm64": true} {
			if scanned := report.ForPlatform(summaries, platform).Scan != nil; scanned != want {
				t.Errorf("%s has a scan: %v", platform, scanned)
			}
		}

		info, err := node.State.StatManifest("app", scan)
		f.Must(info, err)
		manifest := node.Images.Inspector.Manifest("app", scan, inspect.MaxListed)
		if artifact := node.Images.Reports.ReadArtifact(t.Context(), "app", info, manifest); len(artifact.Documents) != 1 {
			t.Errorf("the scan's artifact is %+v", artifact)
		}
	})
}

func TestCleanScanOfOnePlatformProvesNothing(t *testing.T) {
	clean := &report.Attached{Report: &report.Report{Scanned: true}}
	summaries := []report.Summary{{Platform: "linux/amd64", Scan: clean}, {Platform: "linux/arm64"}}

	if report.Worst(summaries).Scan != nil {
		t.Error("an image with an unscanned platform is shown as clean")
	}
}
