package images_test

import (
	"encoding/json"
	"fmt"
	"hash/fnv"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/images/report"
	"pier/internal/model"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// namedImage has the names by which reports identify one platform.
type namedImage struct {
	v1.Descriptor
	id digest.Digest
}

func pushNamedImage(f *apitest.Fixture, architecture string) namedImage {
	entry := f.PushPlatform("app", architecture)

	var manifest v1.Manifest
	f.Must(nil, json.Unmarshal(f.Do("GET", "/v2/app/manifests/"+entry.Digest.String(), nil).Content, &manifest))
	return namedImage{Descriptor: entry, id: manifest.Config.Digest}
}

func grypeScanOf(imageID, manifest any, matches string) upload {
	const source = `"source":{"type":"image","target":{"imageID":"%s","manifestDigest":"%s"}},`
	return grypeScan(fmt.Sprintf(source, imageID, manifest), matches)
}

// cycloneDXScanOf returns a clean scan. The JSON in container is added to the image, and that in pkg to a package.
func cycloneDXScanOf(container, pkg string) upload {
	return upload{content: fmt.Sprintf(`{"bomFormat":"CycloneDX","components":[{%s"name":"a"}],
		"metadata":{"tools":[{"name":"grype"}],"component":{%s,"type":"container"}}}`, pkg, container)}
}

// syftHash imitates Syft. The tests in test/e2e/scanners check the same with real reports.
func syftHash(text string) string {
	checksum := fnv.New64()
	checksum.Write([]byte(text))
	return fmt.Sprintf("%016x", checksum.Sum64())
}

const foundBySyft = `"properties":[{"name":"syft:location:0:layerID","value":"sha256:00"}],`

// cleanScans has a function for each way in which a clean scan can name its image.
var cleanScans = map[string]func(namedImage) upload{
	"Grype":            func(i namedImage) upload { return grypeScanOf(i.id, digest.FromString("made up"), "") },
	"Grype on an SBOM": func(i namedImage) upload { return grypeScanOf(syftHash(i.id.String()), "1.0", "") },

	"Grype on a foreign SBOM": func(i namedImage) upload { return grypeScanOf("a-uuid", i.Digest, "") },

	"Trivy": func(i namedImage) upload {
		return trivyScan("container_image", fmt.Sprintf(`"Metadata":{"ImageID":%q},`, i.id), "")
	},
	"Trivy without an ID": func(i namedImage) upload {
		return trivyScan("cyclonedx", fmt.Sprintf(`"Metadata":{"RepoDigests":["r.lan/app@%s"]},`, i.Digest), "")
	},
	"SARIF": func(i namedImage) upload {
		const log = `{"runs":[{"tool":{"driver":{"name":"Trivy"}},"results":[],"properties":{"imageID":%q}}]}`
		return upload{mediaType: "application/sarif+json", content: fmt.Sprintf(log, i.id)}
	},
	"CycloneDX with Trivy's ID": func(i namedImage) upload {
		return cycloneDXScanOf(fmt.Sprintf(`"properties":[{"name":"aquasecurity:trivy:ImageID","value":%q}]`, i.id), "")
	},
	"CycloneDX with Syft's reference": func(i namedImage) upload {
		return cycloneDXScanOf(fmt.Sprintf(`"bom-ref":%q,"version":"1.0"`, syftHash(i.id.String())), foundBySyft)
	},
	"CycloneDX from Syft's SBOM": func(i namedImage) upload {
		return cycloneDXScanOf(fmt.Sprintf(`"bom-ref":%q`, syftHash(syftHash(i.id.String()))), foundBySyft)
	},
	"CycloneDX from a foreign SBOM": func(i namedImage) upload {
		return cycloneDXScanOf(fmt.Sprintf(`"bom-ref":%q,"version":%q`, syftHash("a-uuid"), i.Digest), "")
	},
	"CycloneDX with a package URL": func(i namedImage) upload {
		return cycloneDXScanOf(`"purl":"pkg:oci/app@sha256%3A`+i.Digest.Encoded()+`"`, "")
	},
	"an attestation": func(i namedImage) upload {
		const statement = `{"subject":[{"digest":{"sha256":%q}}],"predicateType":"vuln","predicate":%s}`
		return upload{content: fmt.Sprintf(statement, i.Digest.Encoded(), grypeScan("", "").content)}
	},
}

const ofOtherImage = "unknown [partly scanned report is about another image]"

func wantVerdict(f *apitest.Fixture, what string, d digest.Digest, want string) {
	f.Helper()

	verdict, caveats := summaryOf(f, report.Selection{Repo: "app", Image: d}).Verdict()
	if got := fmt.Sprintf("%s %s", verdict, caveats); got != want {
		f.Errorf("%s: the verdict and its caveats = %q, want %q", what, got, want)
	}
}

func TestReportOfAnotherImageMakesNoImageClean(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)

		for format, scanOf := range cleanScans {
			scanned, other := pushNamedImage(f, "a"+format), pushNamedImage(f, "b"+format)
			attachAll(f, scanned.Digest, scanOf(scanned))
			attachAll(f, other.Digest, scanOf(scanned))
			wantVerdict(f, format+" on its own image", scanned.Digest, "clean []")
			wantVerdict(f, format+" on another image", other.Digest, ofOtherImage)

			time.Sleep(time.Minute)
			attachAll(f, other.Digest, scanOf(other))
			wantVerdict(f, format+" after the right report", other.Digest, "clean []")
		}
	})
}

func TestReportOfAnotherImageReplacesNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		scanned, other := pushNamedImage(f, "amd64"), pushNamedImage(f, "arm64")

		const match = `{"vulnerability":{"id":"CVE-2026-1001"}}`
		attachAll(f, other.Digest, grypeScanOf(other.id, "", match).withAge(time.Hour), grypeScanOf(scanned.id, "", ""))
		wantVerdict(f, "a finding, and then the clean report of another image", other.Digest, "vulnerable []")
	})
}

func TestReportCountsOnlyForThePlatformThatItNames(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		amd64, arm64 := pushNamedImage(f, "amd64"), pushNamedImage(f, "arm64")
		index := f.PushIndex("app", "1", amd64.Descriptor, arm64.Descriptor)

		// A loop over the platforms forgets to tell the scanner which one it means.
		ofAMD64 := grypeScanOf(amd64.id, index.Digest, "")
		attachAll(f, amd64.Digest, ofAMD64)
		attachAll(f, arm64.Digest, ofAMD64)
		wantVerdict(f, "one report on both platforms", index.Digest, ofOtherImage)

		// With Docker's containerd image store, Trivy takes the digest of the index for the ID.
		attachAll(f, arm64.Digest, cleanScans["Trivy"](namedImage{id: index.Digest}))
		wantVerdict(f, "a report that names the index", index.Digest, "clean []")

		only := pushNamedImage(f, "riscv64")
		build := f.PushIndex("app", "2", only.Descriptor)
		attachAll(f, build.Digest, ofAMD64)
		wantVerdict(f, "a wrong report on an index with one platform", build.Digest, ofOtherImage)
		attachAll(f, build.Digest, cleanScans["Trivy"](only))
		wantVerdict(f, "the right report on that index", build.Digest, "clean []")
	})
}

func TestScannerCannotAttachTheReportOfAnotherImage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startScanSite(t)
		earlier := s.mustAttach(s.scanner, "grype", model.ScanReport)
		document := []byte(grypeScanOf(digest.FromString("other"), "", "").content)

		result := client.ScanResult{Tool: "grype", Role: model.ScanReport, MediaType: grypeType, Document: document}
		_, asScan := s.scanner.api.AttachScanResult(t.Context(), s.target(s.scanner, "grype"), result)
		asFile := s.scanner.Push(harness.NewAttachment(s.app, grypeType, document))

		for _, err := range []error{asScan, asFile} {
			if err == nil || !strings.Contains(err.Error(), "about another image") {
				t.Errorf("attaching the report of another image = %v, want a refusal that says so", err)
			}
		}
		s.wantReferrers(earlier)
	})
}
