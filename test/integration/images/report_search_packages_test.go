package images_test

import (
	"testing"

	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestFindCountsImagesWithoutAListOfPackages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		amd, arm := f.PushPlatform("app", "amd64"), f.PushPlatform("app", "arm64")
		f.PushIndex("app", "1", amd, arm)

		wantGaps := func(query string, want int) {
			t.Helper()
			if found, _ := findAll(f, query); found.Searched.NoPackageList != want || found.Searched.Unknown != want {
				t.Errorf("the search %s covered %+v, want %d images counted as unknown because they have no package list",
					query, found.Searched, want)
			}
		}

		grype := upload{
			mediaType: "application/vnd.grype.report+json",
			content:   `{"descriptor":{"name":"grype"},"matches":[]}`,
		}
		attachAll(f, amd.Digest, grype)
		attachAll(f, arm.Digest, grype)
		wantGaps("text=log4j-core", 1)
		for _, text := range []string{"CVE-2026-1", "GHSA-jfh8-c2jp-5v3q", "RHSA-2026:12", "high", "zlib&fixable=true"} {
			wantGaps("text="+text, 0)
		}

		attachAll(f, amd.Digest, sbomNamed("amd", "zlib"))
		wantGaps("text=log4j-core", 1)
		attachAll(f, arm.Digest, sbomNamed("arm", "zlib"))
		wantGaps("text=log4j-core", 0)
	})
}
