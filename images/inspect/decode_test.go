package inspect_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
	"pier/test/kit/diff"
	"pier/test/kit/image"
)

// expect reports the differences if got doesn't equal want.
func expect[T any](t *testing.T, what string, got, want T) {
	t.Helper()

	if d := diff.Of(want, got); d != "" {
		t.Errorf("the result for %q differs %s", what, d)
	}
}

func decode(t *testing.T, body string) inspect.Manifest {
	t.Helper()

	manifest, err := inspect.DecodeManifest([]byte(body))
	if err != nil {
		t.Fatalf("DecodeManifest(%s) failed: %v", body, err)
	}
	return manifest
}

func TestManifestThatIsNotUnderstoodIsAnError(t *testing.T) {
	for name, body := range map[string]string{
		"no JSON":                   `{"manifests":[`,
		"a field of the wrong type": `{"manifests":[{"platform":"linux"}]}`,
		"padding":                   string(image.Pad([]byte(multiPlatform))),
	} {
		if _, err := inspect.DecodeManifest([]byte(body)); !errors.Is(err, inspect.ErrUnreadable) {
			t.Errorf("DecodeManifest of a manifest with %s returned %v, want ErrUnreadable", name, err)
		}
	}
}

func TestManifestKindFollowsMediaTypes(t *testing.T) {
	for body, want := range map[string]inspect.Kind{
		`{"layers":[{"mediaType":"x/tar"}]}`:                                  inspect.KindImage,
		`{"layers":[{"mediaType":"x/json"}]}`:                                 inspect.KindFile,
		`{"config":{"mediaType":"x/y"}}`:                                      inspect.KindFile,
		`{"config":{"mediaType":"application/vnd.cncf.helm.config.v1+json"}}`: inspect.KindChart,
	} {
		expect(t, body, decode(t, body).Kind(), want)
	}
}

const multiPlatform = `{"manifests":[
	{"digest":"amd","platform":{"os":"linux","architecture":"amd64"}},
	{"digest":"amd","platform":{"os":"linux","architecture":"386"}},
	{"digest":"arm7","platform":{"os":"linux","architecture":"arm","variant":"v7"}},
	{"digest":"arm8","platform":{"os":"linux","architecture":"arm64"}},
	{"digest":"proof","platform":{"os":"unknown"},"annotations":{"vnd.docker.reference.digest":"amd"}},
	{"digest":"readme"}]}`

func TestPlatformFiltersExcludeOtherIndexEntries(t *testing.T) {
	index := decode(t, multiPlatform)

	for filters, want := range map[string][]digest.Digest{
		"":                       nil,
		"linux":                  nil,
		"linux/amd64":            {"arm7", "arm8"},
		"linux/arm":              {"amd", "arm8", "proof"},
		"linux/arm/v7 linux/386": {"arm8"},
	} {
		expect(t, filters, slices.Sorted(maps.Keys(index.Excluded(strings.Fields(filters)))), want)
	}
}

func TestCreationTimeComesFromAnnotationOrConfig(t *testing.T) {
	const annotated, configured = "2026-01-02T00:00:00Z", "2025-01-02T00:00:00Z"
	never := time.Time{}.Format(time.RFC3339)

	config := []oci.Descriptor{{Digest: "config"}}
	manifests := map[digest.Digest]oci.Parsed{
		"image":        {Blobs: config},
		"annotated":    {Blobs: config, Annotations: map[string]string{v1.AnnotationCreated: annotated}},
		"reproducible": {Blobs: config, Annotations: map[string]string{v1.AnnotationCreated: "1970-01-01T00:00:00Z"}},
		"huge":         {Blobs: []oci.Descriptor{{Size: inspect.MaxConfig + 1}}},
		"sparse":       {Manifests: []oci.Descriptor{{Digest: "missing"}, {Digest: "image"}}},
		"endless":      {Manifests: []oci.Descriptor{{Digest: "endless"}}},
	}
	source := inspect.Source{
		Manifest: func(_ context.Context, d digest.Digest) (oci.Parsed, error) {
			if d == "missing" {
				return oci.Parsed{}, fsm.ErrManifestUnknown
			}
			return manifests[d], nil
		},
		Blob: func(context.Context, digest.Digest) (io.ReadCloser, error) {
			return io.NopCloser(strings.NewReader(`{"created":"` + configured + `"}`)), nil
		},
	}

	for name, want := range map[digest.Digest]string{
		"image":        configured,
		"annotated":    annotated,
		"reproducible": never,
		"huge":         never,
		"sparse":       configured,
		"endless":      never,
	} {
		expect(t, string(name), inspect.Created(t.Context(), source, manifests[name]).Format(time.RFC3339), want)
	}
}

func TestBuildStepsPairHistoryWithLayers(t *testing.T) {
	layer := oci.Descriptor{MediaType: "x/tar", Size: 7}
	manifest := inspect.Manifest{Layers: []oci.Descriptor{layer}}
	config := inspect.Config{History: []inspect.BuildStep{
		{CreatedBy: "/bin/sh -c #(nop) USER 1", EmptyLayer: true},
		{CreatedBy: "/bin/sh -c make # buildkit"},
		{CreatedBy: "EXPOSE map[80/tcp:{}]", EmptyLayer: true},
	}}

	expect(t, "steps with a history", manifest.Steps(config, 10), []inspect.Step{
		{Instruction: "USER 1"}, {Instruction: "RUN make", Layer: layer}, {Instruction: "EXPOSE 80/tcp"},
	})
	expect(t, "steps without a history", manifest.Steps(inspect.Config{}, 10),
		[]inspect.Step{{Instruction: "x/tar", Layer: layer}})
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte(multiPlatform))
	f.Add(image.COSE([]byte("{}"), []byte("signature")))
	f.Add([]byte(`{"manifests":[{"platform":{"os":"a\nb"}}],"subject":{"digest":"../x"},"rootfs":{"diff_ids":["a"]}}`))

	f.Fuzz(func(t *testing.T, body []byte) {
		manifest, _ := inspect.DecodeManifest(body)
		for _, entry := range manifest.Manifests {
			if name := entry.Platform.String(); strings.ContainsAny(name, "\n\r\x1b") {
				t.Errorf("the platform name %q contains a line break or an escape character, want neither", name)
			}
		}
		if subject, _ := inspect.Subject(body); subject != "" && subject.Validate() != nil {
			t.Errorf("Subject returned %q, want a valid digest or an empty one", subject)
		}
		if _, err := inspect.ReadFormat(bytes.NewReader(body)); err != nil {
			t.Errorf("ReadFormat failed although its input can be read: %v", err)
		}
	})
}
