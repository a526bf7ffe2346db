package apitest

import (
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api"
	"pier/test/kit/image"
)

// WithPages starts n nodes with the web UI that share their token keys.
func WithPages(t testing.TB, n int, change func(*api.Config)) *Fixture {
	t.Helper()
	return WithAccess(t, n, func(c *api.Config) {
		c.UI = true
		if change != nil {
			change(c)
		}
	})
}

// See gets a page, and checks its status and texts that it must have. A text that begins with ! must not be there.
func (f *Fixture) See(n *Node, path string, status int, session string, texts ...string) Answer {
	f.Helper()
	return f.Seen(f.DoOn(n, "GET", path, nil, "Cookie: "+session), status, texts...)
}

// Seen is See for an answer.
func (f *Fixture) Seen(a Answer, status int, texts ...string) Answer {
	f.Helper()
	if a.StatusCode != status || !strings.HasPrefix(a.Header.Get("Content-Type"), "text/html") {
		f.Fatalf("%s: got %d %s, want a page with %d", a.Request.URL, a.StatusCode, a.Content, status)
	}
	for _, text := range texts {
		forbidden, not := strings.CutPrefix(text, "!")
		if strings.Contains(string(a.Content), forbidden) == not {
			_, content, _ := strings.Cut(string(a.Content), "<main")
			f.Errorf("%s: %q is there: %v\n%s", a.Request.URL, forbidden, not, content)
		}
	}
	return a
}

// PushConfigured pushes an image with the given configuration and one layer through the first node, and returns the
// digest of its manifest. configType is the media type of the configuration.
func (f *Fixture) PushConfigured(repo, tag, configType, config, layer string) digest.Digest {
	f.Helper()

	f.PushBlob(f.Nodes[0], repo, []byte(config))
	f.PushBlob(f.Nodes[0], repo, []byte(layer))

	manifest := image.Manifest{
		Config: image.Describe(configType, []byte(config)),
		Layers: []v1.Descriptor{image.Describe(genericType, []byte(layer))},
	}.Build()
	f.Want(f.Do("PUT", "/v2/"+repo+"/manifests/"+tag, manifest.Body, TypeManifest), 201, "")
	return manifest.Digest
}
