package api

import (
	"slices"
	"testing"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// The web pages, the tag list and the search all report only the platforms whose manifests are present, even in a
// nested index.
func TestAllViewsAgreeOnPlatforms(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.LogEpoch = time.Now().UnixMilli()
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", SparseIndexes: true}})

		absent := f.PushPlatform("elsewhere", "amd64")
		present := f.PushPlatform("app", "arm64")
		f.PushIndex("app", "nested", f.PushIndex("app", "sparse", absent, present))
		f.PushFile("app", apitest.File{
			Type:    "application/vnd.cyclonedx+json",
			Content: []byte(`{"bomFormat":"CycloneDX","vulnerabilities":[{"id":"CVE-2026-1234"}]}`),
			Subject: present.Digest,
		})

		for _, path := range []string{"/app:sparse", "/app:nested", "/app:sparse?platform=linux/amd64"} {
			f.See(f.Nodes[0], path, 200, "", "run-on-arm64", "CVE-2026-1234", "!>linux/amd64<")
		}
		f.See(f.Nodes[0], "/app", 200, "", "arm64", "!amd64")

		list := apitest.Decode[client.Tags](f, f.Do("GET", "/api/v1/tags?repository=app&platforms=true", nil))
		for _, tag := range list.Tags {
			if !slices.Equal(tag.Platforms, []string{"linux/arm64"}) {
				t.Errorf("the tag %s has the platforms %q, want only linux/arm64", tag.Name, tag.Platforms)
			}
		}

		found := apitest.Decode[client.Found](f, f.Do("GET", "/api/v1/find?text=CVE-2026-1234", nil))
		if found.Searched != (client.Searched{Images: 2, NotScanned: 2, Unknown: 2, Idle: 1}) {
			t.Errorf("the search covered %+v, want two images whose missing platform could still be pushed, "+
				"and not the untagged one in the other repository", found.Searched)
		}

		f.See(f.Nodes[0], "/-/find?text=openssl", 200, "", "Without a list of packages: 2.")

		// Without a platform to select, a page shows the size of the whole image.
		f.PushIndex("hollow", "1", absent)
		f.See(f.Nodes[0], "/hollow:1", 200, "", "platforms are in the repository", "!<b>0 B</b>")
		f.See(f.Nodes[0], "/app@"+present.Digest.String(), 200, "", "!None of this image", "!<b>0 B</b>")
	})
}
