package images_test

import (
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/saved"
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

func TestUnreadableSBOMCountsAsNotSearched(t *testing.T) {
	for mediaType, content := range map[string]string{
		"text/spdx":                 "SPDXVersion: SPDX-2.3\nPackageName: log4j-core\n",
		"application/spdx+xml":      "<Document><packages><name>log4j-core</name></packages></Document>",
		"application/vnd.syft+json": `{"artifacts":[{"name":"log4j-core"}]}`,
	} {
		bubble.Run(t, mediaType, func(t *testing.T) {
			f := apitest.WithPages(t, 1, nil)
			d := pushWithDocument(f, "app", "1", nil)
			attachAll(f, d, scanBy("grype"), upload{mediaType: mediaType, content: content})

			if found, _ := findAll(f, "text=log4j-core"); found.Searched.Unknown != 1 || found.Searched.Unreadable != 1 {
				t.Errorf("with %s, a search for a package covered %+v, want one unreadable image", mediaType, found.Searched)
			}
			if found, _ := findAll(f, "text=CVE-2026-1"); found.Searched.Unknown != 0 {
				t.Errorf("with %s, a search for a CVE covered %+v, want no unknown image", mediaType, found.Searched)
			}

			wantSummary(f, mediaType, d, "clean")
			wantText(f, inspectPath("app"), `"unreadable_sboms":1`)
			wantText(f, "/app:1", "1 SBOM can")
		})
	}
}

func TestAttachedDocumentsAreReadInEverySavedForm(t *testing.T) {
	for i, form := range saved.Forms("") {
		inForm := func(u upload) upload {
			u.content = string(saved.Forms(u.content)[i].Data)
			return u
		}

		bubble.Run(t, form.Name, func(t *testing.T) {
			f := apitest.WithPages(t, 1, nil)
			d := pushWithDocument(f, "app", "1", nil)
			sbom := inForm(sbomNamed("app", "zlib"))
			vex := inForm(vexDocument(`{"@id":"pkg:deb/debian/openssl@1.0"}`, "not_affected"))
			attachAll(f, d, inForm(scanBy("grype", criticalFlaw, lowFlaw)), sbom, vex)

			wantSummary(f, form.Name, d, "low dismissed")
			wantText(f, "/app:1", "CVE-2026-1002")
			if found, _ := findAll(f, "text=zlib"); len(found.Matches) != 1 {
				t.Errorf("in the form %s, a search for zlib found %+v, want one match", form.Name, found.Matches)
			}

			stored := f.Do("GET", "/v2/app/blobs/"+digest.FromString(sbom.content).String(), nil)
			if string(stored.Content) != sbom.content {
				t.Errorf("the stored SBOM in the form %s = %q, want %q", form.Name, stored.Content, sbom.content)
			}
		})
	}
}
