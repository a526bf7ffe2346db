package apitest

import (
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api"
	"pier/test/kit/image"
)

// WithPages is like WithAccess, but also enables the web UI.
func WithPages(t testing.TB, n int, change func(*api.Config)) *Fixture {
	t.Helper()
	return WithAccess(t, n, func(c *api.Config) {
		c.UI = true
		if change != nil {
			change(c)
		}
	})
}

// See requests a web page with a session cookie, and checks that the response has the given status and contains every
// string in texts. Prefix a string with "!" to check that the page doesn't contain it.
func (f *Fixture) See(n *Node, path string, status int, session string, texts ...string) Answer {
	f.Helper()
	return f.Seen(f.DoOn(n, "GET", path, nil, "Cookie: "+session), status, texts...)
}

// Seen makes the same checks as See, but on a response that the test already has.
func (f *Fixture) Seen(resp Answer, status int, texts ...string) Answer {
	f.Helper()

	isHTML := strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html")
	if resp.StatusCode != status || !isHTML {
		f.Fatalf("%s: got %d %s, want a page with %d", resp.Request.URL, resp.StatusCode, resp.Content, status)
	}

	page := string(resp.Content)
	_, main, _ := strings.Cut(page, "<main")
	for _, text := range texts {
		text, forbidden := strings.CutPrefix(text, "!")
		found := strings.Contains(page, text)
		if found == forbidden {
			f.Errorf("%s: page contains %q: got %t, want %t\n%s", resp.Request.URL, text, found, !found, main)
		}
	}

	return resp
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
