package api

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

// refusal is a situation in which a rule refuses a request.
type refusal struct {
	gatedSite
	key cosign.Key
	img harness.Image
	// attempt makes the request that should be refused at first. By default, it pushes img with a release tag.
	attempt func() error
	// culprit is the image that the latest refusal has named.
	culprit harness.Image
	huge    []harness.Image
}

var adviceCases = map[string]struct {
	arrange func(*refusal)
	advice  string
	follow  func(*refusal)
}{
	"never scanned":       {func(*refusal) {}, "wait until", (*refusal).awaitScanner},
	"old scan":            {(*refusal).haveOldScan, "out of date; wait until", (*refusal).awaitScanner},
	"undated scan":        {(*refusal).haveUndatedScan, "no date; wait until", (*refusal).awaitScanner},
	"pusher's own scan":   {(*refusal).haveOwnScan, "by lead doesn't count", (*refusal).awaitScanner},
	"scanner may push":    {(*refusal).letScannerPush, "while it can't push to prod/app", (*refusal).revokePush},
	"failed scan":         {(*refusal).haveFailedScan, "have scanner scan it again", (*refusal).awaitScanner},
	"deleted image":       {(*refusal).haveDeletedImage, "has left the trash", (*refusal).awaitScanner},
	"rename, unscanned":   {(*refusal).renameIntoRule, "has scanned prod/old@", (*refusal).awaitScanner},
	"finding":             {(*refusal).haveFinding, "`pier scan allowlist add`", (*refusal).allowFinding},
	"unsupported system":  {(*refusal).haveOldSystem, "--allow-unknown", (*refusal).allowUnknown},
	"broken report":       {(*refusal).haveBrokenReport, "`pier image rm", (*refusal).deleteCulprit},
	"one report too many": {(*refusal).haveManyReports, "`pier image rm", (*refusal).deleteCulprit},
	"huge attachments":    {(*refusal).haveHugeAttachments, "delete some of its attachments", (*refusal).deleteHuge},
	"missing platform":    {(*refusal).haveSparseIndex, "push it with all its layers", (*refusal).haveCleanScan},
	"too many platforms":  {(*refusal).haveWideIndex, "fewer platforms", func(r *refusal) { r.releaseIndex(32) }},
	"unsigned tag":        {(*refusal).requireSignatures, "`cosign sign", (*refusal).signCulprit},
	"unsigned pull":       {(*refusal).pullUnsigned, "`cosign sign", (*refusal).signCulprit},
	"unsigned rollback":   {(*refusal).rollBackToUnsigned, "`cosign sign", (*refusal).signCulprit},
	"rename, unsigned":    {(*refusal).renameUnsigned, "`cosign sign REGISTRY/prod/old@", (*refusal).signCulprit},
}

func TestRefusedRequestSucceedsAfterFollowingItsAdvice(t *testing.T) {
	tier.Full(t)

	imageName := regexp.MustCompile(`(prod/\w+)@(sha256:\w{64})`)

	for name, test := range adviceCases {
		bubble.Run(t, name, func(t *testing.T) {
			r := &refusal{gatedSite: startGatedSite(t), key: cosign.NewKey(), img: harness.NewImage("prod/app", "rc", 10)}
			r.attempt = func() error { return r.lead.Push(withRepoAndTag(r.img, r.img.Repo, "v1")) }
			test.arrange(r)

			message := fmt.Sprint(r.attempt())
			culprit := imageName.FindStringSubmatch(message)
			if culprit == nil || !strings.Contains(message, test.advice) {
				t.Fatalf("the refusal is %q, want a digest and the advice %q", message, test.advice)
			}

			r.culprit = harness.Image{Repo: culprit[1], Digest: digest.Digest(culprit[2])}
			test.follow(r)
			if err := r.attempt(); err != nil {
				t.Errorf("after following the advice in %q, the request still fails: %v", message, err)
			}
		})
	}
}

// scanListed attaches a clean report to each image of a repository that is listed as needing a scan.
func (g gatedSite) scanListed(repo string) {
	request := client.ScanTargetsRequest{Tool: "grype", Pattern: repo}
	page, err := client.ListScanTargets.Do(g.T.Context(), g.scanner.api, request)
	g.Must(err)

	for _, target := range page.Targets {
		img := harness.Image{Repo: repo, Digest: digest.Digest(target.Digest), Manifest: make([]byte, target.Size)}
		g.Must(g.scanner.Push(withEditedManifest(newScanReport(img, ""),
			func(m *image.Manifest) { m.Subject.Digest = img.Digest })))
	}
}

func (r *refusal) awaitScanner() { r.scanListed(r.culprit.Repo) }

func (r *refusal) haveScan(report harness.Image) {
	r.Must(r.lead.Push(r.img))
	r.Must(r.scanner.Push(report))
}

func (r *refusal) haveCleanScan() { r.haveScan(newScanReport(r.img, "")) }
func (r *refusal) haveFinding()   { r.haveScan(newScanReport(r.img, "", flaw)) }

func (r *refusal) haveOldSystem() {
	r.haveScan(newScanReport(r.img, `"alertsByPackage":[{"alerts":[{"type":"distro-eol"}]}],`))
}

func (r *refusal) haveScanWith(annotation, value string) {
	r.haveScan(withEditedManifest(newScanReport(r.img, ""), func(m *image.Manifest) { m.Annotations[annotation] = value }))
}

func (r *refusal) haveUndatedScan() { r.haveScanWith(v1.AnnotationCreated, "") }
func (r *refusal) haveFailedScan()  { r.haveScanWith(model.AnnotationScanRole, model.ScanFailure) }

func (r *refusal) haveOldScan() {
	r.haveScanWith(v1.AnnotationCreated, time.Now().Add(-8*day).Format(time.RFC3339))
}

func (r *refusal) haveOwnScan() { r.img = r.pushAndScan(r.lead, "") }

var pushForEveryone = client.Grant{Subject: "authenticated", Right: "push", Pattern: "prod/**"}

func (r *refusal) letScannerPush() {
	r.haveCleanScan()
	r.Must(client.AddGrant.Run(r.T.Context(), r.lead.api, pushForEveryone))
}

func (r *refusal) revokePush() {
	r.Must(client.RevokeGrant.Run(r.T.Context(), r.lead.api, pushForEveryone))
}

func (r *refusal) allowUnknown() { r.setGate(client.Policy{AllowUnknown: true}) }

func (r *refusal) allowFinding() {
	r.Must(client.AddAllowlistEntry.Run(r.T.Context(), r.operator, allowFlaw(r.culprit.Repo, "1d")))
}

func (g gatedSite) deleteImage(img harness.Image) {
	request := client.DeleteRequest{Repository: img.Repo, Digest: img.Digest.String()}
	g.Must(client.DeleteImages.Run(g.T.Context(), g.lead.api, request))
}

func (g gatedSite) moveTag(img harness.Image, tag string) error {
	request := client.SetTagsRequest{Repository: img.Repo, Digest: img.Digest.String(), Tags: []string{tag}, Replace: true}
	return client.SetTags.Run(g.T.Context(), g.lead.api, request)
}

func (r *refusal) deleteCulprit() { r.deleteImage(r.culprit) }

func (r *refusal) haveDeletedImage() {
	r.Must(r.lead.Push(r.img))
	r.deleteImage(r.img)
	r.attempt = func() error { return r.moveTag(r.img, "v1") }
}

func (r *refusal) haveBrokenReport() {
	r.haveCleanScan()
	truncated := harness.NewAttachment(r.img, "application/vnd.cyclonedx+json", []byte(`{"bomFormat":"CycloneDX",`))
	r.Must(r.lead.Push(truncated))
}

func (r *refusal) haveManyReports() {
	r.haveCleanScan()
	for range 50 {
		r.Must(r.lead.Push(newScanReport(r.img, "")))
	}
}

func (r *refusal) haveHugeAttachments() {
	r.haveCleanScan()
	for range 8 {
		sbom := withEditedManifest(harness.NewAttachment(r.img, "text/spdx", image.RandomBytes(8)), func(m *image.Manifest) {
			m.Annotations = image.Note(strings.Repeat("x", 450<<10))
		})
		r.Must(r.lead.Push(sbom))
		r.huge = append(r.huge, sbom)
	}
}

func (r *refusal) deleteHuge() {
	for _, attachment := range r.huge[1:] {
		r.deleteImage(attachment)
	}
}

// releaseIndex sets r.attempt to push an index with the tag v1. The index lists r.img the given number of times, with
// the OS "unknown" that attestations use.
func (r *refusal) releaseIndex(entries int) {
	var index image.Index
	for n := range entries {
		entry := image.Describe(v1.MediaTypeImageManifest, r.img.Manifest)
		entry.Platform = &v1.Platform{OS: "unknown", Architecture: fmt.Sprint(n)}
		index.Manifests = append(index.Manifests, entry)
	}

	r.attempt = func() error { return r.lead.PutManifest(r.img.Repo, "v1", v1.MediaTypeImageIndex, index.Build().Body) }
}

func (r *refusal) haveSparseIndex() {
	r.setGate(client.Policy{SparseIndexes: true})
	r.releaseIndex(1)
}

func (r *refusal) haveWideIndex() {
	r.haveCleanScan()
	r.releaseIndex(33)
}

func (r *refusal) removeGate() {
	r.Must(client.RemovePolicy.Run(r.T.Context(), r.operator, client.PolicyKey{Pattern: "prod/**"}))
}

// renameIntoRule pushes prod/old:v1 before a policy requires scans, and sets r.attempt to rename that repository to
// prod/app.
func (r *refusal) renameIntoRule() {
	r.removeGate()
	r.Must(r.lead.Push(withRepoAndTag(r.img, "prod/old", "v1")))
	r.setGate(client.Policy{ScannedTags: []string{"v*"}, FailOn: "critical"})

	request := client.RepositoryRequest{Repository: "prod/old", To: "prod/app"}
	r.attempt = func() error { return client.RenameRepository.Run(r.T.Context(), r.lead.api, request) }
}

func (r *refusal) renameUnsigned() {
	r.renameIntoRule()
	r.requireSignatures()
}

// requireSignatures replaces the gate with a signature policy.
func (r *refusal) requireSignatures() {
	r.removeGate()
	r.Must(client.AddSigner.Run(r.T.Context(), r.operator, client.Signer{Name: "ci", Keys: []string{r.key.Public()}}))

	policy := client.Policy{Pattern: "prod/app", Signers: []string{"ci"}, SignedTags: []string{"v*"}}
	r.Must(client.SetPolicy.Run(r.T.Context(), r.operator, policy))
}

// sign signs an image. Like cosign, it fails unless the registry has the image.
func (r *refusal) sign(img harness.Image) {
	request := client.InspectRequest{Repository: img.Repo, Digest: img.Digest.String()}
	r.Must(client.InspectImage.Run(r.T.Context(), r.lead.api, request))

	signature := r.key.SignWithTag(img.Digest)
	r.Must(r.lead.Push(harness.Image{
		Repo: img.Repo, Tag: signature.Tag, Blobs: signature.Blobs, Manifest: signature.Body(), Digest: signature.Digest(),
	}))
}

func (r *refusal) signCulprit() { r.sign(r.culprit) }

func (r *refusal) pullUnsigned() {
	r.requireSignatures()
	r.Must(r.lead.Push(r.img))

	reader := r.addAccount(r.operator, "reader", "", "pull:**")
	r.attempt = func() error { return reader.Pull(r.img) }
}

func (r *refusal) rollBackToUnsigned() {
	r.requireSignatures()
	current := harness.NewImage(r.img.Repo, "next", 10)
	r.Must(r.lead.Push(r.img))
	r.Must(r.lead.Push(current))

	// Move the tag to the second image. This is allowed because the tag's old image is unsigned too.
	r.Must(r.moveTag(current, r.img.Tag))
	r.sign(current)
	r.attempt = func() error { return r.moveTag(r.img, r.img.Tag) }
}

func TestRestoreUnderAProtectedNameIsRefusedButRenameWorks(t *testing.T) {
	tier.Full(t)

	for name, arrange := range map[string]func(*refusal){
		"scanned": (*refusal).renameIntoRule,
		"signed":  (*refusal).renameUnsigned,
	} {
		bubble.Run(t, name, func(t *testing.T) {
			r := &refusal{gatedSite: startGatedSite(t), key: cosign.NewKey(), img: harness.NewImage("prod/old", "v1", 10)}
			arrange(r)
			r.scanListed("prod/old")
			r.sign(r.img)

			old := client.RepositoryRequest{Repository: "prod/old"}
			r.Must(client.DeleteRepository.Run(t.Context(), r.lead.api, client.RepositoryName{Repository: old.Repository}))

			direct := client.RepositoryRequest{Repository: "prod/old", To: "prod/app"}
			err := client.RestoreRepository.Run(t.Context(), r.lead.api, direct)
			if !strings.Contains(fmt.Sprint(err), "`pier repo mv`") {
				t.Fatalf("restoring under a new name returned %v, want the advice to rename", err)
			}

			r.Must(client.RestoreRepository.Run(t.Context(), r.lead.api, old))
			r.Must(r.attempt())
		})
	}
}

func TestSBOMInAnUnsupportedFormatDoesNotBlockARelease(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := startGatedSite(t)

		for artifactType, document := range map[string]string{
			"application/vnd.syft+json":            `{"artifacts":[],"descriptor":{"name":"syft"}}`,
			"application/spdx+json":                `{"@context":"https://spdx.org/rdf/3.0.1/spdx-context.jsonld"}`,
			"text/spdx":                            "SPDXVersion: SPDX-2.3\n",
			"application/vnd.cyclonedx+xml":        `<bom xmlns="http://cyclonedx.org/schema/bom/1.6"/>`,
			"application/x.vnd.cyclonedx+protobuf": "\n\x031.6",
		} {
			t.Log("attaching", artifactType)
			img := g.pushAndScan(g.scanner, "")
			g.Must(g.lead.Push(harness.NewAttachment(img, artifactType, []byte(document))))
			g.wantRelease(img, "")
		}
	})
}

func TestIndexOfFilesNeedsNoScan(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := startGatedSite(t)
		attached := harness.NewAttachment(harness.NewImage("prod/provider", "", 10), "archive/zip", []byte("PK"))
		file := withEditedManifest(attached, func(m *image.Manifest) { m.Subject = nil })
		g.Must(g.lead.Push(file))

		index := image.Index{Manifests: []v1.Descriptor{image.Describe(v1.MediaTypeImageManifest, file.Manifest)}}.Build()
		g.Must(g.lead.PutManifest(file.Repo, "v1", index.MediaType, index.Body))
	})
}

func TestUnscannedReleaseOverQuotaGetsQuotaError(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := startGatedSite(t)
		g.setGate(client.Policy{Quota: 10_000})

		large := withEditedManifest(harness.NewImage("prod/app", "", 10), func(m *image.Manifest) {
			m.Annotations = image.Note(strings.Repeat("x", 20_000))
		})
		g.wantRelease(large, "quota")
	})
}
