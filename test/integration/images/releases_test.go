package images_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/cosign"
	"pier/test/kit/image"
)

// cleanUpFor runs the hourly cleanup for the given time.
func (f signing) cleanUpFor(d time.Duration) {
	f.Helper()

	ctx, cancel := context.WithTimeout(f.Context(), d)
	defer cancel()

	node := f.Nodes[0]
	accepts := func(fsm.Command) error { return nil }
	config := images.Config{
		State:  node.State.State,
		Blobs:  node.Blobs(),
		Log:    leaderLog{node.Log, accepts},
		Logger: slog.New(slog.DiscardHandler),
	}
	f.Must(nil, images.New(config).Run(ctx))
}

// tag gives a stored manifest another tag, as `skopeo copy` does for one platform.
func (f signing) tag(tag string, d digest.Digest) {
	f.Helper()

	body, err := f.Nodes[0].State.ManifestBody("prod/app", d)
	f.Must(nil, err)
	f.Want(f.Do("PUT", prodManifests+tag, body, f.As("ci")), 201, "")
}

// rebuildWithSBOM is like rebuild, but the attestation is an SBOM.
func (f signing) rebuildWithSBOM(tag string, platform digest.Digest) build {
	f.Helper()

	subject := f.Describe("prod/app", platform)
	sbom := fmt.Appendf(nil, `{"predicateType":"https://spdx.dev/Document","predicate":{},"run":"%x"}`,
		image.RandomBytes(8))

	attestation := cosign.New(v1.MediaTypeEmptyJSON, []byte("{}"), "application/vnd.in-toto+json", sbom)
	attestation.Manifest.ArtifactType = oci.TypeBuildAttestation
	attestation.Manifest.Subject = &subject
	attestation.Manifest.Layers[0].Annotations = map[string]string{
		"in-toto.io/predicate-type": "https://spdx.dev/Document",
	}

	entry := f.Describe("prod/app", f.push(attestation))
	entry.Annotations = map[string]string{"vnd.docker.reference.digest": platform.String()}

	index := image.Index{Manifests: []v1.Descriptor{subject, entry}}.Build()
	f.Want(f.Do("PUT", prodManifests+tag, index.Body, f.As("ci")), 201, "")
	return build{index: index.Digest, attestation: entry.Digest}
}

// signedRebuild is like rebuild, but also signs the index.
func (f signing) signedRebuild(tag string, platform digest.Digest) build {
	f.Helper()

	built := f.rebuild(tag, platform)
	f.push(f.release.Sign(built.index))
	return built
}

func (f signing) wantStored(name string, d digest.Digest, want bool) {
	f.Helper()
	if got := f.Nodes[0].Images.Inspector.Has("prod/app", d); got != want {
		f.Errorf("%s is stored = %t, want %t", name, got, want)
	}
}

func TestCleanupKeepsOnlyTheBuildsFromWhichAReleaseBorrows(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		expireUntagged(f.Fixture)
		f.setPolicy(client.Policy{Signers: []string{"release"}, Undo: "1h"})

		platform := f.push(apitest.Runnable(""))
		described := f.rebuildWithSBOM("main", platform)
		older := f.signedRebuild("main", platform)
		signed := f.signedRebuild("main", platform)
		unsigned := f.rebuild("main", platform)
		f.tag("v1", platform)

		unreleased := f.signedRebuild("main", f.push(apitest.Runnable("")))
		f.rebuild("main", platform)

		f.cleanUpFor(60 * time.Hour)

		f.pull("v1", 200)
		f.wantStored("the newest signed build", signed.index, true)
		f.wantStored("the build with the SBOM", described.index, true)
		f.wantStored("an older signed build", older.index, false)
		f.wantStored("an unsigned build", unsigned.index, false)
		f.wantStored("a build without a release", unreleased.index, false)

		if got := f.attachmentsOf(platform); !slices.Contains(got, described.attestation) {
			f.Errorf("the release has the attachments %v, want the SBOM %s", got, described.attestation)
		}

		f.Want(f.Do("DELETE", prodManifests+"v1", nil, f.As("ci")), 202, "")
		f.cleanUpFor(80 * time.Hour)
		f.wantStored("the signed build of a deleted release", signed.index, false)
	})
}

func TestCleanupKeepsTheBuildOfAPlatformThatIsPulledByDigest(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		expireUntagged(f.Fixture)
		f.setPolicy(client.Policy{Signers: []string{"release"}, Undo: "1h"})

		platform := f.push(apitest.Runnable(""))
		f.signedRebuild("main", platform)
		f.signedRebuild("main", f.push(apitest.Runnable("")))

		for range 4 {
			f.pull(platform, 200)
			f.Must(nil, f.Nodes[0].Images.Leases.ReportPulls(f.Context()))
			f.cleanUpFor(20 * time.Hour)
		}
		f.pull(platform, 200)
	})
}

func TestReleaseStaysSignedWhileItsLossCanBeUndone(t *testing.T) {
	for how, lose := range map[string]func(signing){
		"deleted": func(f signing) { f.Want(f.Do("DELETE", prodManifests+"v1", nil, f.As("ci")), 202, "") },
		"moved":   func(f signing) { f.push(apitest.Runnable("v1")) },
	} {
		t.Run(how, func(t *testing.T) {
			withSigner(t, 1, func(f signing) {
				expireUntagged(f.Fixture)
				f.setPolicy(client.Policy{Signers: []string{"release"}, Undo: "30h"})

				platform := f.push(apitest.Runnable(""))
				described := f.rebuildWithSBOM("main", platform)
				f.signedRebuild("main", platform)
				f.tag("v1", platform)
				f.rebuild("main", platform)
				f.Want(f.Do("DELETE", prodManifests+described.index.String(), nil, f.As("ci")), 202, "")

				f.cleanUpFor(50 * time.Hour)
				lose(f)
				f.cleanUpFor(25 * time.Hour)

				f.tag("v1", platform)
				f.pull("v1", 200)
				f.wantStored("the SBOM of a build that is gone", described.attestation, true)
			})
		})
	}
}

func TestImmediateCollectionSparesTheBuildOfARelease(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		platform := f.push(apitest.Runnable(""))
		signed := f.signedRebuild("build-1", platform)
		f.tag("v1", platform)
		f.Want(f.Do("DELETE", prodManifests+"build-1", nil, f.As("ci")), 202, "")

		for _, onlyTrash := range []bool{true, false} {
			warnings := f.collect(onlyTrash)
			if want := "kept prod/app@" + signed.index.String(); !strings.Contains(warnings, want) {
				f.Errorf("the collection warns %q, want %q", warnings, want)
			}

			f.Want(f.Admin(client.Collect.Path, client.CollectRequest{Trash: onlyTrash}), 200, "")
			f.pull("v1", 200)
		}

		for _, path := range []string{"/images/untagged?repository=prod/app", "/why?digest=" + signed.index.String()} {
			response := f.Want(f.Do("GET", "/api/v1"+path, nil, f.As("ci")), 200, "")
			f.wantBodyContains(response, fmt.Sprintf(`"vouches_for":"%s"`, platform))
		}

		// With a signature of its own, the platform no longer needs its build.
		f.push(f.release.Sign(platform))
		f.Want(f.Admin(client.Collect.Path, client.CollectRequest{}), 200, "")
		f.wantStored("the build", signed.index, false)
		f.pull("v1", 200)
	})
}

func TestPreviewNamesTheTagsThatWouldLoseTheirSignature(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		platform := f.push(apitest.Runnable(""))
		first := f.signedRebuild("build-1", platform).index
		second := f.signedRebuild("build-2", platform).index
		f.tag("v1", platform)

		for digests, want := range map[string][]string{
			first.String():                         nil,
			first.String() + "+" + second.String(): {"v1"},
		} {
			path := "/api/v1/images/preview?repository=prod/app&digests=" + digests

			var preview client.Preview
			f.Must(nil, json.Unmarshal(f.Want(f.Do("GET", path, nil, f.As("ci")), 200, "").Content, &preview))
			if !slices.Equal(preview.LosingSignature, want) {
				f.Errorf("deleting %s would unsign %v, want %v", digests, preview.LosingSignature, want)
			}
		}
	})
}

func TestEmptyingTheTrashRemovesTheProvenanceOfItsBuilds(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		platform := f.push(apitest.Runnable(""))
		kept := f.rebuild("v1", platform)
		f.tag("alias", kept.index)
		byTag := f.rebuild("pr-1", platform)
		byDigest := f.rebuild("pr-2", platform)

		for _, reference := range []string{"alias", "pr-1", byDigest.index.String()} {
			f.Want(f.Do("DELETE", prodManifests+reference, nil, f.As("ci")), 202, "")
		}
		f.Want(f.Admin(client.Collect.Path, client.CollectRequest{Trash: true}), 200, "")

		f.wantStored("the provenance of a build that was deleted by tag", byTag.attestation, false)
		f.wantStored("the provenance of a build that was deleted by digest", byDigest.attestation, false)
		f.wantStored("the release's provenance", kept.attestation, true)
	})
}

func TestCleanupKeepsTheSBOMOfAReleaseWhoseBuildIsGone(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		expireUntagged(f.Fixture)
		f.setPolicy(client.Policy{Undo: "1h"})

		platform := f.push(apitest.Runnable(""))
		described := f.rebuildWithSBOM("main", platform)
		f.tag("v1", platform)
		f.rebuild("main", platform)
		f.Want(f.Do("DELETE", prodManifests+described.index.String(), nil, f.As("ci")), 202, "")

		f.cleanUpFor(60 * time.Hour)
		f.wantStored("the SBOM", described.attestation, true)
	})
}

func TestReleaseDoesNotRevealItsUntaggedBuild(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		platform := f.push(apitest.Runnable(""))
		replaced := f.signedRebuild("main", platform).index
		sbom := f.attachSBOM(replaced, 1)
		f.tag("v1", platform)
		f.rebuild("main", platform)
		f.Grant("anonymous", "pull:**")

		// The SBOM counts, but its manifest names the replaced index.
		pages := []string{"/api/v1/images/inspect?repository=prod/app&tag=v1", "/api/v1/find?text=app", "/prod/app:v1"}
		for _, path := range pages {
			response := f.Want(f.Do("GET", path, nil, f.As("kubelet")), 200, "")
			if body := string(response.Content); strings.Contains(body, sbom.Encoded()) {
				f.Errorf("%s names the SBOM of the replaced index, want no digest: %s", path, body)
			}
		}
		f.wantBodyContains(f.Do("GET", pages[1], nil, f.As("kubelet")), `"tags":["v1"]`)

		path := "/api/v1/images/companions?repository=prod/app&digests=" + platform.String()
		for user, want := range map[string]bool{"ci": true, "kubelet": false} {
			body := f.Want(f.Do("GET", path, nil, f.As(user)), 200, "").Content
			if strings.Contains(string(body), replaced.String()) != want {
				f.Errorf("%s gets %s, want the replaced index to be named = %t", user, body, want)
			}
		}
	})
}
