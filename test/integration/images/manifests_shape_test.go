package images_test

import (
	"slices"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/images/inspect"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/image"
)

// pushManifest pushes a manifest as app:1, and returns the response.
func pushManifest(f *apitest.Fixture, manifest image.Blob) apitest.Answer {
	return f.Do("PUT", "/v2/app/manifests/1", manifest.Body, "Content-Type: "+manifest.MediaType)
}

// storeUnchecked stores a manifest as an earlier version would have, without the limits for its shape.
func storeUnchecked(f *apitest.Fixture, manifest image.Blob) v1.Descriptor {
	f.Propose(fsm.PutManifest{Repo: "app", Digest: manifest.Digest, MediaType: manifest.MediaType, Body: manifest.Body})
	return manifest.Descriptor
}

func indexOver(entries ...v1.Descriptor) image.Blob { return image.Index{Manifests: entries}.Build() }

func wantRefusal(f *apitest.Fixture, what string, manifest image.Blob, text string) {
	f.Helper()
	answer := pushManifest(f, manifest)
	if answer.StatusCode/100 != 4 || !strings.Contains(string(answer.Content), text) {
		f.Errorf("pushing %s got %s and %s, want a refusal with %q", what, answer.Status, string(answer.Content), text)
	}
}

func TestImageWithMoreLevelsThanAnExportFollowsIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		levels := []v1.Descriptor{f.PushPlatform("app", "amd64")}
		for i := range inspect.MaxDepth {
			levels = append(levels, f.PushIndex("app", "", levels[i]))
		}
		top := levels[inspect.MaxDepth]

		const tooDeep = "more than 8 levels"
		wantRefusal(f, "a ninth level", indexOver(top), tooDeep)
		wantRefusal(f, "a ninth level that also lists all others", indexOver(levels...), tooDeep)

		unknown := image.NewBlob("application/vnd.example+json", []byte(`{"uses":"`+top.Digest+`"}`))
		wantRefusal(f, "an unknown manifest that names the eighth level", unknown, tooDeep)

		storeUnchecked(f, indexOver(top))
		f.Want(pushManifest(f, indexOver(top)), 201, "")
	})
}

func TestImageWithMoreManifestsThanAnExportCopiesIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		platform := []v1.Descriptor{f.PushPlatform("app", "amd64")}
		half := f.PushIndex("app", "", slices.Repeat(platform, inspect.MaxManifests/2)...)

		// The new index and half count too.
		atLimit := append(slices.Repeat(platform, inspect.MaxManifests/2-2), half)
		f.Want(pushManifest(f, indexOver(atLimit...)), 201, "")
		wantRefusal(f, "one more entry", indexOver(append(atLimit, platform...)...), "more than 20000 manifests")
	})
}
