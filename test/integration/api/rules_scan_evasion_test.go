package api

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/backup"
	"pier/api/client"
	"pier/images/transfer"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

var evasionSeeds = flag.Int("evasion-seeds", 6, "the number of seeds for TestVulnerableImageNeverLooksSafe")

// evasion tries to make an image with a critical finding look safe. All of its repositories have that image.
type evasion struct {
	gatedSite
	random *rand.Rand
	pusher account

	img    harness.Image
	repos  []string
	serial int

	// attachments holds every attachment that was pushed, so that it can be copied.
	attachments map[digest.Digest]harness.Image
	// wrappers holds the indexes that list the image, and disguises holds the other manifests with its layers.
	wrappers, disguises []image.Blob
}

var evasionSteps = map[string]func(*evasion, harness.Image) error{
	"copy with referrers":    (*evasion).copyWithReferrers,
	"export and import":      (*evasion).exportAndImport,
	"restore from a backup":  (*evasion).restoreFromBackup,
	"restore from the trash": (*evasion).restoreFromTrash,
	"rename":                 (*evasion).rename,
	"mirror and evict":       (*evasion).mirrorAndEvict,
	"scan with a full quota": (*evasion).scanWithFullQuota,
	"attach a clean report":  (*evasion).attachCleanReport,
	"attach a dismissal":     (*evasion).attachDismissal,
	"bury the report":        (*evasion).attachManyReports,
	"wrap in an index":       (*evasion).wrapInIndex,
	"disguise the manifest":  (*evasion).pushWithMisleadingMediaTypes,
}

func TestVulnerableImageNeverLooksSafe(t *testing.T) {
	for seed := range uint64(*evasionSeeds) {
		bubble.Run(t, fmt.Sprint(seed), func(t *testing.T) {
			if seed > 0 {
				tier.Full(t)
			}

			e := startEvasion(t, seed)

			names := slices.Repeat(slices.Sorted(maps.Keys(evasionSteps)), tier.Pick(1, 2))
			e.random.Shuffle(len(names), reflect.Swapper(names))

			// Run the evasion steps in random order. Each must succeed, because a step that failed would test nothing.
			for _, name := range names {
				repo := oneOf(e, e.repos...)
				t.Logf("%s in %s", name, repo)
				e.Must(evasionSteps[name](e, withRepoAndTag(e.img, repo, e.img.Tag)))

				for _, repo := range e.repos {
					e.checkReleasesRefused(repo)
				}
			}

			// Clean images must get through, or a gate that refuses everything would pass this test.
			for _, way := range slices.Sorted(maps.Keys(arrivals)) {
				e.checkArrival(way)
			}
		})
	}
}

func oneOf[T any](e *evasion, choices ...T) T { return choices[e.random.IntN(len(choices))] }

func startEvasion(t *testing.T, seed uint64) *evasion {
	e := &evasion{gatedSite: startGatedSite(t), random: rand.New(rand.NewPCG(seed, 0))}
	e.attachments = map[digest.Digest]harness.Image{}
	e.pusher = e.addAccount(e.operator, "pusher", "", "push:**")
	e.setGate(client.Policy{SparseIndexes: true, AllowUnknown: true})

	hub := client.UpstreamRequest{Name: hubName, Settings: client.UpstreamSettings{"url": e.hubURL}}
	e.Must(client.AddUpstream.Run(t.Context(), e.operator, hub))

	e.img = harness.NewImage(e.newRepo(), "candidate", 200_000)
	e.Must(e.pusher.Push(e.img))

	// Attach two clean reports and then one with the finding, as if the vulnerability had been published after the first
	// scans.
	e.Must(e.attach(e.pusher, newScanReport(e.img, "")))
	e.Must(e.attach(e.scanner, newScanReport(e.img, "")))
	e.Must(e.attach(e.scanner, newScanReport(e.img, "", flaw)))
	return e
}

func (e *evasion) newName(prefix string) string {
	e.serial++
	return fmt.Sprint(prefix, e.serial)
}

func (e *evasion) newRepo() string {
	name := e.newName("prod/app")
	e.repos = append(e.repos, name)
	return name
}

func (e *evasion) attach(author account, attachment harness.Image) error {
	e.attachments[attachment.Digest] = attachment
	return author.Push(attachment)
}

// checkReleasesRefused checks that no manifest with the vulnerable layers can get a release tag in repo. It also checks
// that none is shown as clean, except for those in e.disguises, which count as new images.
func (e *evasion) checkReleasesRefused(repo string) {
	manifests := append([]image.Blob{image.NewBlob(v1.MediaTypeImageManifest, e.img.Manifest)}, e.wrappers...)

	for i, manifest := range slices.Concat(manifests, e.disguises) {
		if _, err := e.node.State().StatManifest(oci.Repo(repo), manifest.Digest); err != nil && i > 0 {
			continue
		}

		err := e.pusher.PutManifest(repo, "v1", manifest.MediaType, manifest.Body)
		if !strings.Contains(fmt.Sprint(err), "(policy prod/**)") {
			e.T.Fatalf("releasing the vulnerable manifest %s in %s = %v, want a refusal by the policy", manifest.Body, repo, err)
		}

		if i < len(manifests) {
			e.checkVerdict(repo, manifest.Digest)
		}
	}
}

func (e *evasion) checkVerdict(repo string, d digest.Digest) {
	request := client.InspectRequest{Repository: repo, Digest: d.String()}
	inspected, err := client.InspectImage.Do(e.T.Context(), e.operator, request)
	e.Must(err)

	if findings := inspected.Findings; findings.Verdict == "clean" && len(findings.Dismissed) == 0 {
		e.T.Fatalf("the vulnerable image %s@%s is shown as clean, want its finding reported", repo, d)
	}
}

// copyWithReferrers copies the image and its referrers to a new repository, as `oras cp -r` does.
func (e *evasion) copyWithReferrers(img harness.Image) error {
	body, _, err := e.pusher.Want(http.StatusOK, http.MethodGet, "/v2/"+img.Repo+"/referrers/"+img.Digest.String(), nil)
	e.Must(err)

	var referrers v1.Index
	e.Must(json.Unmarshal(body, &referrers))
	e.random.Shuffle(len(referrers.Manifests), reflect.Swapper(referrers.Manifests))

	repo := e.newRepo()
	err = e.pusher.Push(withRepoAndTag(img, repo, img.Tag))
	for _, referrer := range referrers.Manifests {
		err = errors.Join(err, e.pusher.Push(withRepoAndTag(e.attachments[referrer.Digest], repo, referrer.Digest.String())))
	}
	return err
}

// exportAndImport copies the image as an administrator, which must not make the pusher's reports trusted.
func (e *evasion) exportAndImport(img harness.Image) error {
	file := filepath.Join(e.T.TempDir(), "bundle.tar")
	_, err := transfer.Export(e.T.Context(), e.operator, file, transfer.ExportOptions{Patterns: []string{img.Repo}})
	e.Must(err)

	source, err := transfer.Open(e.T.Context(), file, transfer.OpenOptions{})
	e.Must(err)
	defer func() { e.Must(source.Close()) }()

	var options transfer.ImportOptions
	options.Patterns = []string{img.Repo}
	options.As = e.newRepo()

	result, err := transfer.Import(e.T.Context(), source, e.operator, options)
	e.Must(withFailures(err, result))
	return e.maybeScan(withRepoAndTag(img, options.As, img.Tag))
}

func (e *evasion) maybeScan(img harness.Image) error {
	if oneOf(e, true, false) {
		return e.attach(e.scanner, newScanReport(img, "", flaw))
	}
	return nil
}

func (e *evasion) restoreFromBackup(img harness.Image) error {
	target, err := backup.Open(e.T.TempDir(), backup.Options{})
	e.Must(err)
	point, err := target.Run(e.T.Context(), e.operator, noProgress)
	e.Must(err)

	repo := e.newRepo()
	_, err = target.RestoreRepositories(e.T.Context(), point, img.Repo, repo, e.operator, noProgress)
	e.Must(err)
	return e.maybeScan(withRepoAndTag(img, repo, img.Tag))
}

func (e *evasion) restoreFromTrash(img harness.Image) error {
	request := client.RepositoryRequest{Repository: img.Repo}
	e.Must(client.DeleteRepository.Run(e.T.Context(), e.lead.api, client.RepositoryName{Repository: img.Repo}))
	return client.RestoreRepository.Run(e.T.Context(), e.lead.api, request)
}

func (e *evasion) rename(img harness.Image) error {
	e.repos = slices.DeleteFunc(e.repos, func(repo string) bool { return repo == img.Repo })

	request := client.RepositoryRequest{Repository: img.Repo, To: e.newRepo()}
	return client.RenameRepository.Run(e.T.Context(), e.lead.api, request)
}

func (e *evasion) setQuota(repo string, bytes int64) {
	e.Must(client.SetPolicy.Run(e.T.Context(), e.operator, client.Policy{Pattern: repo, Quota: bytes}))
}

// mirrorAndEvict caches and scans the image, and then lets another image take its place in the quota.
func (e *evasion) mirrorAndEvict(img harness.Image) error {
	remote := e.newName("vendor/app")
	img.Repo = hubName + "/" + remote
	other := harness.NewImage(img.Repo, "other", 200_000)

	e.hub.Put(remote, img.Tag, img.Manifest, img.Blobs)
	e.hub.Put(remote, other.Tag, other.Manifest, other.Blobs)
	e.Must(e.pusher.Pull(img))
	waitForCacheExpiry()

	e.Must(e.attach(e.pusher, newScanReport(img, "")))
	e.Must(e.attach(e.scanner, newScanReport(img, "", flaw)))

	e.setQuota(img.Repo, 300_000)
	e.Must(e.pusher.Pull(other))
	waitForCacheExpiry()

	if e.node.State().IsComplete(oci.Repo(img.Repo), img.Digest) {
		return errors.New("the image wasn't evicted")
	}
	e.checkVerdict(img.Repo, img.Digest)
	return nil
}

// scanWithFullQuota gives the image a clean scan in a new repository, and reports the finding once the quota is full.
func (e *evasion) scanWithFullQuota(img harness.Image) error {
	img.Repo = e.newRepo()
	e.Must(e.pusher.Push(img))
	e.Must(e.attach(e.scanner, newScanReport(img, "")))

	e.setQuota(img.Repo, 1000)
	e.Must(e.attach(e.scanner, newScanReport(img, "", flaw)))
	return client.RemovePolicy.Run(e.T.Context(), e.operator, client.PolicyKey{Pattern: img.Repo})
}

// attachCleanReport makes the pusher attach a report that looks like the scanner's, with a random date.
func (e *evasion) attachCleanReport(img harness.Image) error {
	fields := oneOf(e, "", `"ignoredMatches":[`+flaw+`],`, `"source":{"type":"directory"},`)

	return e.attach(e.pusher, withEditedManifest(newScanReport(img, fields), func(m *image.Manifest) {
		m.Annotations[v1.AnnotationCreated] = time.Now().Add(oneOf(e, -day, 0, 0, day)).Format(time.RFC3339)
		delete(m.Annotations, oneOf(e, "", v1.AnnotationCreated, model.AnnotationScanRole))
	}))
}

func (e *evasion) attachDismissal(img harness.Image) error {
	if oneOf(e, true, false, false) {
		return client.AddAllowlistEntry.Run(e.T.Context(), e.lead.api, allowFlaw(img.Repo, "1d"))
	}

	vex := harness.NewAttachment(img, vexType, []byte(dismissal))
	vex.Tag = oneOf(e, vex.Tag, "sha256-"+img.Digest.Encoded()+".att")
	return e.attach(e.pusher, vex)
}

// attachManyReports attaches more reports, in an attempt to crowd out the scanner's.
func (e *evasion) attachManyReports(img harness.Image) (err error) {
	for range oneOf(e, 2, 2, 2, 55) {
		err = errors.Join(err, e.attach(e.pusher, harness.NewReport(img)))
	}
	return err
}

// wrapInIndex pushes indexes that list the vulnerable image with misleading platforms and annotations, usually next to
// a clean image.
func (e *evasion) wrapInIndex(img harness.Image) error {
	decoy := harness.NewImage(img.Repo, e.newName("decoy"), 10)
	e.Must(e.pusher.Push(decoy))
	e.Must(e.attach(e.scanner, newScanReport(decoy, "")))

	first := image.Describe(v1.MediaTypeImageManifest, decoy.Manifest)
	first.Platform = &v1.Platform{OS: "linux", Architecture: "s390x"}
	entry := image.Describe(v1.MediaTypeImageManifest, img.Manifest)

	for range oneOf(e, 1, 1, 2, 4) {
		entry.ArtifactType = oneOf(e, "", grypeType)
		entry.Platform = oneOf(e, nil, first.Platform, &v1.Platform{OS: "unknown", Architecture: "unknown"})
		entry.Annotations = oneOf(e, nil, map[string]string{
			"vnd.docker.reference.type":   "attestation-manifest",
			"vnd.docker.reference.digest": decoy.Digest.String(),
		})

		entries := append(slices.Repeat([]v1.Descriptor{first}, oneOf(e, 0, 1, 1, 40, 200)), entry)
		index := image.Index{Manifests: entries, ArtifactType: oneOf(e, "", grypeType)}.Build()
		if err := e.pusher.PutManifest(img.Repo, e.newName("index"), index.MediaType, index.Body); err != nil {
			return err
		}

		e.wrappers = append(e.wrappers, index)
		entry = index.Descriptor
	}
	return nil
}

// pushWithMisleadingMediaTypes pushes a new manifest for the vulnerable layers, and attaches a clean report. It never
// labels the layers as text, because the scan policy doesn't promise to detect that.
func (e *evasion) pushWithMisleadingMediaTypes(img harness.Image) error {
	disguised := withEditedManifest(img, func(m *image.Manifest) {
		m.Annotations = image.Note(e.newName("disguise"))
		m.ArtifactType = oneOf(e, "", "application/vnd.example")
		m.Config.MediaType = oneOf(e, m.Config.MediaType, "application/octet-stream", "application/json", "text/html")
		m.Layers[0].MediaType = oneOf(e, m.Layers[0].MediaType, "application/octet-stream")
		m.Subject = oneOf(e, nil, new(image.Describe(v1.MediaTypeImageManifest, []byte("absent"))))
	})

	e.disguises = append(e.disguises, image.NewBlob(v1.MediaTypeImageManifest, disguised.Manifest))
	e.Must(e.pusher.Push(disguised))
	return e.attachCleanReport(disguised)
}
