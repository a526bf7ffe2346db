package registries

import (
	"slices"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/images/transfer"
	testimage "pier/test/kit/image"
)

// withEntries replaces the index.json of a layout.
func (files tree) withEntries(entries ...v1.Descriptor) tree {
	files["index.json"] = testimage.Index{Manifests: entries}.Build().Body
	return files
}

// savedByID adds a manifest.json that lists images without names. Each image must have one layer.
func (files tree) savedByID(images ...object) tree {
	var list []any
	for _, o := range images {
		list = append(list, map[string]any{
			"Layers": []string{"blobs/sha256/" + o.parts[0].Digest.Encoded()},
			"Config": "blobs/sha256/" + o.parts[1].Digest.Encoded(),
		})
	}

	files["manifest.json"] = marshal(list)
	return files
}

func entryOfKind(o object, kind, name string) v1.Descriptor {
	o.Annotations = map[string]string{"kind": "dev.cosignproject.cosign/" + kind, v1.AnnotationRefName: name}
	return o.Descriptor
}

func TestImportReadsLayoutsWrittenByCosignSave(t *testing.T) {
	app := index(imageOfYear(2020, layer()))
	sig, att := imageOfYear(1970, layer()), imageOfYear(1970, layer())
	attTag := strings.TrimSuffix(signatureTag(app), ".sig") + ".att"
	want := map[string]object{"latest": app, signatureTag(app): sig, attTag: att, "@referrer": newSignature(app)}

	cosign := tree{}.layout("", want).withEntries(
		entryOfKind(app, "imageIndex", ""), entryOfKind(sig, "sigs", ""), entryOfKind(att, "atts", ""))

	const name = "team/app:latest"
	hauler := tree{}.layout("", want).withEntries(
		entryOfKind(sig, "sigs", name), entryOfKind(att, "atts", name),
		entryOfKind(want["@referrer"], "referrers/1", name), entryOfKind(app, "imageIndex", name))

	inBubble(t, func(t *testing.T, s importSite) {
		s.runImport(cosign.write(t), selecting("dir"))
		s.wantImages("dir", want)

		s.runImport(writeFile(t, cosign.tar(t)), selecting("tar"))
		s.wantImages("tar", want)

		s.runImport(hauler.write(t), transfer.Options{})
		s.wantImages("team/app", want)

		orphan := cosign.withEntries(entryOfKind(sig, "sigs", ""))
		s.runImport(orphan.write(t), selecting("orphan"), "orphan@"+sig.Digest.String()+" cosign save")
	})
}

func TestUnnamedImagesAreImportedUnderTheGivenName(t *testing.T) {
	first, second := imageOfYear(2020, layer()), imageOfYear(2021, layer())
	both := map[string]object{"@1": first, "@2": second}
	layout := func() tree { return tree{}.layout("", both) }
	shortID := func(o object) string { return o.parts[1].Digest.Encoded()[:12] }

	inBubble(t, func(t *testing.T, s importSite) {
		s.runImport(layout().withEntries().savedByID(first).write(t), selecting("one"))
		s.wantTags("one", "latest=2020")

		s.runImport(layout().withEntries().savedByID(first, second).write(t), selecting("two"))
		s.wantTags("two", shortID(second)+"=2021 "+shortID(first)+"=2020")

		s.runImport(layout().withEntries(first.Descriptor).savedByID(first).write(t), selecting("listed"))
		s.wantTags("listed", "latest=2020")

		mixed := layout().layout("", map[string]object{"app:1": first}).savedByID(second).write(t)
		s.runImport(mixed, transfer.Options{}, "(unnamed) --as")
		s.wantTags("app", "1=2020")
		s.runImport(mixed, selecting("mixed"))
		s.wantTags("mixed", shortID(second)+"=2021")

		s.runImport(layout().write(t), selecting("untagged"))
		s.wantImages("untagged", both)

		multi := index(first, second)
		parts := map[string]object{"@1": first, "@2": newSignature(first), "@3": multi, "@4": newSignature(imageOfYear(2000))}
		s.runImport(tree{}.layout("", parts).write(t), selecting("parts"))
		parts["latest"] = multi
		s.wantImages("parts", parts)
	})
}

// apko writes no entry for the index of its image. The index.json of its layout is that index.
func TestLayoutWithOneImagePerPlatformIsOneImage(t *testing.T) {
	first, second := imageOfYear(2020, layer()), imageOfYear(2021, layer())
	both := map[string]object{"@1": first, "@2": second}

	layout := func(platforms ...v1.Platform) tree {
		entries := []v1.Descriptor{first.Descriptor, second.Descriptor}
		for i := range entries {
			entries[i].Platform = &platforms[i]
		}
		return tree{}.layout("", both).withEntries(entries...)
	}
	amd64, arm64 := v1.Platform{OS: "linux", Architecture: "amd64"}, v1.Platform{OS: "linux", Architecture: "arm64"}
	apko := layout(amd64, arm64)

	inBubble(t, func(t *testing.T, s importSite) {
		for repo, source := range map[string]string{"dir": apko.write(t), "tar": writeFile(t, apko.tar(t))} {
			s.runImport(source, selecting(repo))

			whole := blob(v1.MediaTypeImageIndex, apko["index.json"])
			whole.isManifest = true
			s.wantImages(repo, map[string]object{"latest": whole, "@1": first, "@2": second})
		}

		s.runImport(layout(amd64, amd64).write(t), selecting("same"))
		s.wantImages("same", both)
		s.wantTags("same", "")

		s.runImport(layout(amd64, arm64).savedByID(first, second).write(t), selecting("docker"))
		s.wantImages("docker", both)
		s.wantTags("docker", "")
	})
}

func TestAllNamesOfDockerHubMeanOneRepository(t *testing.T) {
	app := imageOfYear(2020, layer())
	images := map[string]object{}
	for _, host := range []string{"docker.io", "Index.Docker.io", "registry-1.docker.io", "registry.hub.docker.com"} {
		images[host+"/library/nginx:1"] = app
		images[host+"/nginx:1"] = app
	}
	dir := tree{}.layout("", images).write(t)

	for fullNames, want := range map[bool]string{false: "nginx", true: "docker.io/library/nginx"} {
		source, err := transfer.Open(t.Context(), dir, transfer.OpenOptions{FullNames: fullNames})
		must(t, err)

		got, err := source.Repositories(t.Context())
		must(t, err)
		must(t, source.Close())

		if !slices.Equal(got, []string{want}) {
			t.Errorf("the repositories after the import = %q, want %q", got, want)
		}
	}
}
