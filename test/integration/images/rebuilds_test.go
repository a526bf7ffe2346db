package images_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/images"
	"pier/images/inspect"
	"pier/images/report"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/cosign"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

// build is an index of one platform and its attestation.
type build struct{ index, attestation digest.Digest }

// rebuild pushes new provenance for a platform, and an index of both, as BuildKit does if it has cached every step.
func (f signing) rebuild(tag string, platform digest.Digest) build {
	f.Helper()

	subject := f.Describe("prod/app", platform)
	provenance := fmt.Appendf(nil, `{"predicateType":"https://slsa.dev/provenance/v1","predicate":{},"run":"%x"}`,
		image.RandomBytes(8))

	attestation := cosign.New(v1.MediaTypeEmptyJSON, []byte("{}"), "application/vnd.in-toto+json", provenance)
	attestation.Manifest.ArtifactType = oci.TypeBuildAttestation
	attestation.Manifest.Subject = &subject

	entry := f.Describe("prod/app", f.push(attestation))
	entry.Annotations = map[string]string{"vnd.docker.reference.digest": platform.String()}

	index := image.Index{Manifests: []v1.Descriptor{subject, entry}}.Build()
	f.Want(f.Do("PUT", prodManifests+tag, index.Body, f.As("ci")), 201, "")
	return build{index: index.Digest, attestation: entry.Digest}
}

func (f signing) attachAs(user string, subject digest.Digest, artifactType, content string) digest.Digest {
	f.Helper()
	return f.PushFile("prod/app", apitest.File{Type: artifactType, Content: []byte(content), Subject: subject, User: user})
}

func (f signing) attachCleanScan(platform digest.Digest) {
	f.Helper()
	f.LogEpoch = time.Now().UnixMilli()
	f.User("scanner", "scan:**")
	f.attachAs("scanner", platform, "application/vnd.grype.report+json", `{"matches":[],"descriptor":{"name":"grype"}}`)
}

func (f signing) attachSBOM(subject digest.Digest, serial int) digest.Digest {
	f.Helper()
	sbom := fmt.Sprintf(`{"bomFormat":"CycloneDX","components":[{"name":"app","version":"%d"}]}`, serial)
	return f.attachAs("ci", subject, "application/vnd.cyclonedx+json", sbom)
}

func (f signing) wantClean(d digest.Digest) {
	f.Helper()

	summary := summaryOf(f.Fixture, report.Selection{Repo: "prod/app", Image: d})
	if verdict, caveats := summary.Verdict(); !summary.IsClean() {
		f.Errorf("the image %s is %s %v, want clean", d, verdict, caveats)
	}
}

func (f signing) attachmentsOf(d digest.Digest) []digest.Digest {
	f.Helper()

	attachments, err := f.Nodes[0].Images.Inspector.Inspect(f.Context(), "prod/app").Attachments(d)
	if err != nil {
		f.Errorf("the list of attachments of %s is incomplete (%v), want a complete one", d, err)
	}

	var digests []digest.Digest
	for _, attachment := range attachments {
		digests = append(digests, attachment.Digest)
	}
	return digests
}

// manyBuilds exceeds the number of signatures that fit into one budget, except in the quick tier.
func manyBuilds() int {
	if tier.IsLong() {
		return 10_000
	}
	return tier.Pick(110, 600)
}

func TestReleaseKeepsItsVerdictAmongOtherBuilds(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		nightly := f.AddSigner("nightly")
		platform := f.push(apitest.Runnable(""))

		// The release is neither among the oldest nor among the newest indexes.
		for range 20 {
			f.rebuild("main", platform)
		}
		release := f.rebuild("v1", platform)
		f.push(f.release.SignWithTag(release.index))
		note := f.attachAs("ci", release.index, "text/plain", "approved")

		var newest build
		for i := range manyBuilds() {
			newest = f.rebuild(fmt.Sprint("build-", i), platform)
			f.push(nightly.Sign(newest.index))
			f.attachSBOM(newest.index, i)
		}
		f.attachCleanScan(platform)

		f.pull(platform, 200)
		f.pull("v1", 200)
		f.pull(release.attestation, 200)
		f.pull(newest.index, 403)

		verdict, err := f.Nodes[0].Images.Signatures.Verify(f.Context(), "prod/app", platform)
		if !slices.Equal(verdict.Signers, []string{"nightly", "release"}) || err != nil {
			f.Errorf("the signers of the platform = %v, %v, want nightly and release", verdict.Signers, err)
		}

		f.wantClean(release.index)
		f.wantClean(newest.index)
		f.wantClean(platform)

		if got := f.attachmentsOf(release.index); len(got) != 4 || !slices.Contains(got, release.attestation) {
			f.Errorf("the release has the attachments %v, want its signature, note, attestation and scan", got)
		}
		if got := f.attachmentsOf(platform); !slices.Contains(got, note) || !slices.Contains(got, newest.attestation) {
			f.Errorf("the platform has the attachments %v, want the release's note and the newest attestation", got)
		}
		if !f.Nodes[0].State.IsTagged("prod/app", platform) {
			f.Error("the platform counts as untagged, want it to be reachable from the tag v1")
		}

		f.setPolicy(client.Policy{ScannedTags: []string{"v*"}, FailOn: "critical"})
		f.rebuild("v2", platform)

		// The node remembers the signed index, but must notice that it is gone.
		f.Want(f.Do("DELETE", prodManifests+release.index.String(), nil, f.As("ci")), 202, "")
		f.pull(platform, 403)
	})
}

func TestReproducibleImageCanBeSignedAndDescribedByEachBuild(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		nightly := f.AddSigner("nightly")
		d := f.push(apitest.Runnable("v1"))
		f.attachCleanScan(d)

		// Referrers are listed by digest, so this signature comes late.
		approval := f.release.Sign(d)
		for !strings.HasPrefix(approval.Digest().Encoded(), "ff") {
			approval = f.release.Sign(d)
		}
		f.push(approval)

		for i := range tier.Pick(110, 200) {
			f.push(nightly.Sign(d))
			f.attachSBOM(d, i)
		}

		f.pull("v1", 200)
		f.wantClean(d)
	})
}

func TestAttestationLeavesWithItsBuild(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		expireUntagged(f.Fixture)
		f.setPolicy(client.Policy{Undo: "1h"})
		node := f.Nodes[0]

		shared := f.push(apitest.Runnable(""))
		release := f.rebuild("v1", shared)
		replaced := f.rebuild("main", shared)
		signature := f.push(f.release.Sign(shared))

		single := f.push(apitest.Runnable(""))
		promoted := f.rebuild("main", single)
		f.pushIndex("assembled", "", single)
		f.rebuild("main", shared)

		f.cleanUpFor(30 * time.Hour)

		for _, test := range []struct {
			name   string
			digest digest.Digest
			want   bool
		}{
			{"the release's attestation", release.attestation, true},
			{"the platform's signature", signature, true},
			{"the only attestation of a platform", promoted.attestation, true},
			{"the replaced build's attestation", replaced.attestation, false},
		} {
			if got := node.Images.Inspector.Has("prod/app", test.digest); got != test.want {
				f.Errorf("%s exists = %t, want %t", test.name, got, test.want)
			}
		}
	})
}

func TestPurgeRemovesTheProvenanceOfItsBuild(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		platform := f.push(apitest.Runnable(""))
		kept := f.rebuild("v1", platform)
		leaked := f.rebuild("main", platform)

		request := client.PurgeRequest{Repository: "prod/app", Digest: leaked.index.String()}
		f.Want(f.Admin(client.Purge.Path+"?repository=prod/app", request), 200, "")

		f.pull(leaked.attestation, 404)
		f.pull(kept.attestation, 200)
	})
}

func TestLateRowsOfAPageReadOnlyOrdinaryImages(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		ordinary := f.push(apitest.Runnable("ordinary"))
		f.push(f.release.Sign(ordinary))

		costly := f.push(apitest.Runnable("costly"))
		padded := cosign.New(v1.MediaTypeImageConfig, []byte("{}"), "application/json", make([]byte, 1<<20))
		padded.Tag = string(images.SignatureTag(costly))
		f.push(padded)

		request, hangUp := context.WithCancel(f.Context())
		page, cancel := inspect.WithPageTimeout(request, time.Second)
		defer cancel()
		<-page.Done()

		signatures := f.Nodes[0].Images.Signatures
		if verdict, err := signatures.Verify(page, "prod/app", ordinary); len(verdict.Signers) != 1 || err != nil {
			f.Errorf("the signers of an ordinary image = %v, %v, want release", verdict.Signers, err)
		}
		if _, err := signatures.Verify(page, "prod/app", costly); !errors.Is(err, inspect.ErrLate) {
			f.Errorf("verifying a costly image returned %v, want %v", err, inspect.ErrLate)
		}

		hangUp()
		if _, err := signatures.Verify(page, "prod/app", ordinary); !errors.Is(err, context.Canceled) {
			f.Errorf("verifying an image after the client has hung up returned %v, want %v", err, context.Canceled)
		}
	})
}
