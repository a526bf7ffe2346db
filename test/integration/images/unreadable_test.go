package images_test

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/fsm"
	"pier/images/inspect"
	"pier/test/kit/apitest"
	"pier/test/kit/cosign"
	"pier/test/kit/image"
)

// pushPadded is like push, but makes the manifest too dense to decode.
func (f signing) pushPadded(artifact cosign.Artifact) digest.Digest {
	f.Helper()

	for d, content := range artifact.Blobs {
		f.Want(f.Do("POST", "/v2/prod/app/blobs/uploads/?digest="+d.String(), content, f.As("ci")), 201, "")
	}
	return f.pushBody(artifact.Tag, image.Pad(artifact.Body()))
}

func (f signing) pushBody(tag string, body []byte) digest.Digest {
	f.Helper()

	d := digest.FromBytes(body)
	f.Want(f.Do("PUT", prodManifests+cmp.Or(tag, d.String()), body, f.As("ci")), 201, "")
	return d
}

// cosignAttestation returns an attestation of cosign 2 whose manifest has about the given size.
func cosignAttestation(subject digest.Digest, predicateType string, size int) cosign.Artifact {
	attestation := cosign.New(v1.MediaTypeImageConfig, []byte("{}"), "application/vnd.dsse.envelope.v1+json", []byte("{}"))
	attestation.Tag = "sha256-" + subject.Encoded() + ".att"
	attestation.Manifest.Layers[0].Annotations = map[string]string{
		"predicateType":              predicateType,
		"dev.sigstore.cosign/bundle": strings.Repeat("x", size),
	}
	return attestation
}

func TestCleanupKeepsOnlyTheBuildThatItCannotRuleOut(t *testing.T) {
	const spdx = "https://spdx.dev/Document"

	for name, test := range map[string]struct {
		pushBuild  func(f signing, platform digest.Digest) digest.Digest
		wantReason string
	}{
		"an SBOM among many attestations": {wantReason: `"vouches_for"`,
			pushBuild: func(f signing, platform digest.Digest) digest.Digest {
				index := f.pushIndex("main", "", platform)
				f.push(cosignAttestation(index, spdx, 2*inspect.MaxListed))
				return index
			},
		},
		"an attestation that is too large": {wantReason: `"unknown"`,
			pushBuild: func(f signing, platform digest.Digest) digest.Digest {
				index := f.pushIndex("main", "", platform)
				f.push(cosignAttestation(index, spdx, inspect.MaxDecoded))
				return index
			},
		},
		"a padded index": {wantReason: "too many elements",
			pushBuild: func(f signing, platform digest.Digest) digest.Digest {
				index := image.Index{Manifests: []v1.Descriptor{f.Describe("prod/app", platform)}}
				return f.pushBody("main", image.Pad(index.Build().Body))
			},
		},
		"a malformed report": {wantReason: "can't be read",
			pushBuild: func(f signing, platform digest.Digest) digest.Digest {
				index := f.pushIndex("main", "", platform)
				f.attachAs("ci", index, "application/vnd.grype.report+json", `{"matches":[`)
				return index
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSigner(t, 1, func(f signing) {
				expireUntagged(f.Fixture)
				f.setPolicy(client.Policy{Undo: "1h"})

				platform := f.push(apitest.Runnable(""))
				older := f.rebuild("main", platform)
				odd := test.pushBuild(f, platform)
				f.rebuild("main", platform)
				f.tag("v1", platform)

				f.cleanUpFor(3 * time.Hour)
				f.wantStored("the build", odd, true)
				f.wantStored("an ordinary build", older.index, false)

				why := f.Want(f.Do("GET", "/api/v1/why?digest="+odd.String(), nil, f.As("ci")), 200, "")
				f.wantBodyContains(why, test.wantReason)

				// Whoever may only pull can't find an untagged build, so that build must not change the verdict.
				f.attachCleanScan(platform)
				f.wantClean(platform)
			})
		})
	}
}

func TestCleanupKeepsAnUnreadableAttestationOfARelease(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		expireUntagged(f.Fixture)
		f.setPolicy(client.Policy{Undo: "1h"})

		platform := f.push(apitest.Runnable("v1"))
		leftover := cosign.New(v1.MediaTypeEmptyJSON, []byte("{}"), "application/vnd.in-toto+json", []byte("{}"))
		leftover.Manifest.ArtifactType = "application/vnd.docker.attestation.manifest.v1+json"
		padded := f.pushPadded(leftover.AttachedTo(platform))
		f.rebuild("main", platform)

		f.cleanUpFor(26 * time.Hour)
		f.wantStored("the attestation", padded, true)
	})
}

// pushCostlySignatures gives an image more signatures than one check may read.
func (f signing) pushCostlySignatures(subject digest.Digest) {
	for range 4 {
		junk := cosign.NewKey().Sign(subject)
		junk.Manifest.Annotations = image.Note(strings.Repeat("x", 900_000))
		f.push(junk)
	}
}

func TestExportAndPreviewNameThePlatformThatCannotBeExamined(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		costly := f.push(apitest.Runnable("a"))
		padded := f.push(apitest.Runnable("b"))
		ordinary := f.push(apitest.Runnable("c"))

		costlyBuild := f.signedRebuild("build-a", costly).index
		f.pushCostlySignatures(f.pushIndex("other", "", costly))

		f.pushPadded(cosignAttestation(f.pushIndex("build-b", "", padded), "https://spdx.dev/Document", 1))
		ordinaryBuild := f.signedRebuild("build-c", ordinary).index

		path := fmt.Sprintf("/api/v1/images/preview?repository=prod/app&digests=%s+%s", costlyBuild, ordinaryBuild)
		response := f.Want(f.Do("GET", path, nil, f.As("ci")), 200, "")
		preview := apitest.Decode[client.Preview](f.Fixture, response)
		if !slices.Equal(preview.LosingSignature, []string{"c"}) || len(preview.MayLoseSignature) != 1 {
			f.Errorf("the preview = %+v, want c to lose its signature, and one image to be unknown", preview)
		}
		if got := response.Header.Get("Warning"); !strings.Contains(got, costly.String()) {
			f.Errorf("the preview warns %q, want it to name %s", got, costly)
		}

		path = fmt.Sprintf("/api/v1/images/companions?repository=prod/app&digests=%s+%s", padded, ordinary)
		got := apitest.Decode[[]client.Companions](f.Fixture, f.Want(f.Do("GET", path, nil, f.As("ci")), 200, ""))
		if len(got) != 2 || !got[0].Incomplete || got[1].Incomplete || got[1].Index != ordinaryBuild.String() {
			f.Errorf("the companions are %+v, want only the first to be incomplete, and the second's build", got)
		}
	})
}

func TestLargeBuildCacheTakesNoPlaceFromAnImage(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		expireUntagged(f.Fixture)
		f.setPolicy(client.Policy{KeepLast: 1})
		f.push(apitest.Runnable("v1"))

		cache := func(tag, note string) cosign.Artifact {
			artifact := cosign.New("application/vnd.buildkit.cacheconfig.v0", []byte("{}"), "x.tar", []byte(tag))
			artifact.Tag = tag
			artifact.Manifest.Annotations = image.Note(note)
			return artifact
		}
		f.push(cache("large", strings.Repeat("x", inspect.MaxDecoded)))
		f.pushPadded(cache("padded", ""))

		f.cleanUpFor(2 * time.Hour)
		for _, tag := range []string{"v1", "large", "padded"} {
			f.Want(f.Do("GET", prodManifests+tag, nil, f.As("ci")), 200, "")
		}
	})
}

func TestScanFindsImagesWhateverTheirTagsLookLike(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", SparseIndexes: true}})

		pinned := f.push(apitest.Runnable(""))
		pinnedTag := "sha256-" + pinned.Encoded() + ".imgpkg"
		f.tag(pinnedTag, pinned)

		disguised := f.push(apitest.Runnable("v1"))
		for i := range 10 {
			f.tag("sha256-"+digest.FromString(fmt.Sprint(i)).Encoded()+".sig", disguised)
		}

		const modelType = "application/vnd.docker.ai.model.config.v0.1+json"
		model := cosign.New(modelType, []byte("{}"), "application/vnd.docker.ai.gguf.v3", []byte("GGUF\x00"))
		model.Tag = "model"
		f.push(model)

		f.pushIndex("deep", "", f.pushIndex("", "", f.pushIndex("", "", f.push(apitest.Runnable("")))))

		response := f.Want(f.Do("GET", client.Prefix+client.ListScanTargets.Path+"?tool=t", nil, f.As("root")), 200, "")
		page := apitest.Decode[client.ScanTargets](f.Fixture, response)

		got := make(map[string]string)
		for _, target := range page.Targets {
			got[target.Digest] = strings.Join(target.Tags, " ")
		}
		if want := map[string]string{pinned.String(): pinnedTag, disguised.String(): "v1"}; !maps.Equal(got, want) {
			f.Errorf("the targets have the tags %v, want %v", got, want)
		}
		if page.NotStored != 1 {
			f.Errorf("%d images are reported as left out, want the one below three indexes", page.NotStored)
		}
	})
}

func TestImagesWithImgpkgTagsAreListedLikeOthers(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		f.Grant("anonymous", "pull:**")
		imgpkgTag := func(d digest.Digest, suffix string) string { return "sha256-" + d.Encoded() + suffix }

		versioned, copied := f.push(apitest.Runnable("5")), f.push(apitest.Runnable(""))
		f.tag(imgpkgTag(versioned, ".imgpkg"), versioned)
		f.tag(imgpkgTag(copied, ".imgpkg"), copied)

		// This tag would reveal the digest of a deleted image to callers who may only pull.
		deleted := f.push(apitest.Runnable(""))
		f.push(apitest.Runnable(imgpkgTag(deleted, ".image-locations.imgpkg")))
		f.tag(imgpkgTag(deleted, ".alias"), versioned)
		f.delete(deleted.String())

		if got := f.Nodes[0].Images.Catalog.Names("prod/app", versioned); got[0] != "5" {
			f.Errorf("the image's names are %v, want 5 first", got)
		}

		for _, path := range []string{
			"/api/v1/tags?repository=prod/app&fold=true",
			"/prod/app", "/prod/app?sort=name", "/prod/app?sort=size", "/?q=imgpkg",
		} {
			response := f.Want(f.Do("GET", path, nil, f.As("kubelet")), 200, "")
			f.wantBodyContains(response, imgpkgTag(copied, ".imgpkg"))
			if strings.Contains(string(response.Content), deleted.Encoded()) {
				f.Errorf("%s reveals the digest of a deleted image", path)
			}
		}
	})
}
