package inspect_test

import (
	"errors"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/image"
)

func TestPlatformsAreFoundInSparseAndNestedIndexes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", SparseIndexes: true}})
		reader := f.Nodes[0].Images.Inspector

		absent := f.PushPlatform("elsewhere", "amd64")
		absentArm := f.PushPlatform("elsewhere", "arm64")
		arm := f.PushPlatform("app", "arm64")
		riscv := f.PushPlatform("app", "riscv64")
		attestation := f.PushPlatform("app", "unknown")
		attestation.Annotations = map[string]string{"vnd.docker.reference.digest": arm.Digest.String()}

		pushed := f.PushIndex("app", "", absent, absentArm, arm, attestation, f.PushIndex("app", "", riscv))
		display := reader.ForDisplay(t.Context(), "app")
		index := display.Manifest(pushed.Digest, inspect.MaxListed)

		platforms := display.Platforms(index, inspect.MaxListed)
		expect(t, "platforms", platforms, []inspect.PlatformImage{
			{Name: "linux/amd64", Digest: absent.Digest},
			{Name: "linux/arm64", Digest: arm.Digest, Present: true},
			{Name: "linux/riscv64", Digest: riscv.Digest, Present: true},
		})
		expect(t, "platforms without nested indexes", len(display.Platforms(index, 1)), 2)
		expect(t, "attestations", len(display.Attachments(pushed.Digest)), 1)
		expect(t, "shown manifest over the limit", display.Manifest(pushed.Digest, pushed.Size-1), inspect.Manifest{})

		_, err := reader.Inspect(t.Context(), "app").Manifest(pushed.Digest, pushed.Size-1)
		expect(t, "manifest over the limit is unreadable", errors.Is(err, inspect.ErrUnreadable), true)

		for wanted, command := range map[string]string{
			"":              "run-on-arm64",
			"linux/amd64":   "run-on-arm64",
			"linux/riscv64": "run-on-riscv64",
		} {
			selected := display.Select(index, wanted).Manifest
			expect(t, wanted, display.Config(t.Context(), selected, inspect.MaxConfig).Runtime.Cmd, []string{command})
		}

		nested := arm
		for range inspect.MaxDepth + 1 {
			expect(t, "platform names", display.PlatformNames(t.Context(), nested.Digest), []string{"linux/arm64"})

			// A push of the last level would be refused.
			outer := image.Index{Manifests: []v1.Descriptor{nested}}.Build()
			f.Propose(fsm.PutManifest{Repo: "app", Digest: outer.Digest, MediaType: outer.MediaType, Body: outer.Body})
			nested = outer.Descriptor
		}
		expect(t, "platform names below MaxDepth", display.PlatformNames(t.Context(), nested.Digest), nil)
	})
}

func TestInspectorReadsAttachmentsAndDescription(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		reader := f.Nodes[0].Images.Inspector

		config := `{"created":7,"config":{"Labels":{"org.opencontainers.image.description":"The shop"}}}`
		d := f.PushConfigured("app", "1", v1.MediaTypeImageConfig, config, "layer")
		expect(t, "description", reader.ForDisplay(t.Context(), "app").Description(t.Context(), d), "The shop")

		signature := cosign.NewKey().SignWithTag(d)
		f.PushArtifact("app", signature)
		sbom := f.PushFile("app", apitest.File{Type: "application/spdx+json", Content: []byte("{}"), Subject: d})

		attachments, err := reader.Inspect(t.Context(), "app").Attachments(d)
		f.Must(nil, err)
		expect(t, "attachments", attachments, []inspect.Attachment{
			{Kind: "Signature", Type: "cosign", Digest: signature.Digest(), Subject: d, Role: inspect.RoleSignature},
			{Kind: "SBOM", Type: "SPDX", Digest: sbom, Subject: d, Declared: " application/spdx+json"},
		})

		expect(t, "subject is here", reader.HasSubjectOf("app", oci.Tag(signature.Tag)), true)
		expect(t, "subject is elsewhere", reader.HasSubjectOf("other", oci.Tag(signature.Tag)), false)
		expect(t, "tag with a short hash", inspect.IsAttachmentTag("sha256-abc.sig"), false)

		pinned := oci.Tag("sha256-" + d.Encoded() + ".imgpkg")
		expect(t, "imgpkg's tag attaches something", inspect.IsAttachmentTag(pinned), false)
		expect(t, "imgpkg's tag names a digest", inspect.IsDigestTag(pinned), true)
	})
}
