package api

import (
	"fmt"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/ui"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/buildkit"
	"pier/test/kit/image"
)

func TestPagesRecommendNoBuildCache(t *testing.T) {
	for _, form := range []buildkit.Form{buildkit.Current, buildkit.Older} {
		bubble.Run(t, string(form), func(t *testing.T) {
			f := apitest.WithPages(t, 1, nil)
			n := f.Nodes[0]

			f.PushBuilt("app", "main", image.Index{
				Manifests:   []v1.Descriptor{f.PushPlatform("app", "amd64")},
				Annotations: map[string]string{v1.AnnotationDescription: "Sells shoes"},
			}.Build())

			// The caches fill the first page, and have the names that are otherwise preferred.
			cache := buildkit.NewSource().Cache(form)
			f.PushExport("app", "latest", buildkit.NewSource().Cache(form))
			f.PushExport("app", "latest", cache)
			for i := range ui.PageRows {
				f.PushBuilt("app", fmt.Sprintf("1.%d", i), cache.Root)
			}

			pull := "pull " + n.Address() + "/app:"
			for _, path := range []string{"/", "/app"} {
				f.See(n, path, 200, "", pull+"main", "Sells shoes", "!"+pull+"latest", "!"+pull+"1.")
			}
			f.See(n, "/app:latest", 200, "", "Build cache", "!"+pull, "!None of this")

			if moved, err := n.Images.Catalog.MovedTags("app", 5); err != nil || len(moved) > 0 {
				t.Errorf("the tags that are offered for a rollback = %v, %v, want none", moved, err)
			}
		})
	}
}

func TestSizeOfBuildCacheIncludesItsLayers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)

		cache := buildkit.NewSource().Cache(buildkit.Older)
		f.PushExport("app", "buildcache", cache)

		want := cache.Root.Size
		for _, blob := range cache.Blobs {
			want += blob.Size
		}

		for _, path := range []string{"/app", "/app:buildcache", "/?q=buildcache"} {
			f.See(f.Nodes[0], path, 200, "", ">3.8")
		}

		for _, path := range []string{"/tags", "/images/inspect", "/tag/history"} {
			resp := f.Want(f.Do("GET", "/api/v1"+path+"?repository=app&tag=buildcache", nil), 200, "")
			if !strings.Contains(string(resp.Content), fmt.Sprintf(`"bytes":%d`, want)) {
				t.Errorf("%s = %s, want a size of %d bytes", path, resp.Content, want)
			}
		}
	})
}

func TestImagePageShowsAnnotationsOfIndexAndPlatform(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)

		config := image.RandomConfig()
		f.PushBlob(f.Nodes[0], "app", config.Body)

		manifest := image.Manifest{Config: config.Descriptor, Annotations: image.Note("<platform>")}
		platform := f.PushBuilt("app", "single", manifest.Build())
		platform.Platform = &v1.Platform{OS: "linux", Architecture: "amd64"}

		index := image.Index{Manifests: []v1.Descriptor{platform}, Annotations: image.Note("<index>")}
		f.PushBuilt("app", "main", index.Build())

		f.See(f.Nodes[0], "/app:single", 200, "", "1 annotation", "&lt;platform&gt;")
		f.See(f.Nodes[0], "/app:main", 200, "", "2 annotations", "&lt;platform&gt;", "&lt;index&gt;")
	})
}
