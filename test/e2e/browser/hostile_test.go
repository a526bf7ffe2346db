//go:build e2e

package browser

import (
	"net/url"
	"testing"

	"github.com/chromedp/chromedp"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// The test pushes markup and scripts wherever an image can have text, and opens all pages that show it. A
// script that ran, or that the security policy refused, fails the test.
func TestHostileContentIsEscaped(t *testing.T) {
	t.Parallel()
	const attack = `"'><img class=attack src=x onerror=console.log(1)><script class=attack>console.log(1)</script>` +
		`<a class=attack href="javascript:console.log(1)">x</a>{{.}}</style>`
	c := startCluster(t)
	x, root := c.Nodes[0], asUser(c, "root")
	layer, err := random.Layer(1<<10, types.OCILayer)
	c.Must(err)
	image, err := mutate.Append(empty.Image,
		mutate.Addendum{Layer: layer, History: v1.History{CreatedBy: "RUN " + attack, Comment: attack}})
	c.Must(err)
	image, err = mutate.ConfigFile(image, config(image, attack))
	c.Must(err)
	image = mutate.Annotations(image, map[string]string{attack: attack}).(v1.Image)
	root.push(host(x)+"/team/app:1", image)
	root.attach(host(x)+"/team/app:1", image, types.MediaType("application/"+attack))

	b := openBrowser(t)
	run(b, "resize", chromedp.EmulateViewport(390, 800))
	b.logIn(x, "root")
	for _, path := range []string{
		"/", "/team/app", "/team/app:1", "/-/cluster", "/?q=" + url.QueryEscape(attack),
		"/team/app?filter=" + url.QueryEscape(attack),
		"/team/app:1?platform=" + url.QueryEscape(attack), "/team/app:" + url.PathEscape(attack),
		"/" + url.PathEscape(attack),
	} {
		b.visit(x.URL() + path)
		b.waitForText("Served by")
		if n := evaluate[int](b, "document.querySelectorAll('.attack').length"); n > 0 {
			t.Errorf("%s: the injected markup created %d elements, want it to be escaped", path, n)
		}
		b.check(path)
	}
}

// config returns an image's configuration, with its text fields set to text.
func config(image v1.Image, text string) *v1.ConfigFile {
	// This can't fail, because the image is in memory.
	c, _ := image.ConfigFile()
	c = c.DeepCopy()
	c.Architecture, c.OS, c.Author = text, "linux", text
	c.Config = v1.Config{
		Cmd: []string{text}, Entrypoint: []string{text}, Env: []string{text + "=" + text},
		Labels: map[string]string{text: text},
		User:   text, WorkingDir: text, ExposedPorts: map[string]struct{}{text: {}}, Volumes: map[string]struct{}{text: {}},
	}
	return c
}
