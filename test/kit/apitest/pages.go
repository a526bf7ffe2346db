package apitest

import (
	"bytes"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api"
	"pier/fsm"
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

// PushConfigured pushes a configuration of a type and one layer.
func (f *Fixture) PushConfigured(repo, tag, configType, config, layer string) digest.Digest {
	f.Helper()
	n := f.Nodes[0]
	f.PushBlob(n, repo, []byte(config))
	f.PushBlob(n, repo, []byte(layer))
	m := bytes.Replace(Image("", []byte(config), []byte(layer)), []byte("application/octet-stream"), []byte(configType), 1)
	f.Want(f.DoOn(n, "PUT", "/v2/"+repo+"/manifests/"+tag, m, "Content-Type: "+fsm.TypeOCIManifest), 201, "")
	return digest.FromBytes(m)
}
