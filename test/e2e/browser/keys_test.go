//go:build e2e

package browser

import (
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// TestKeys uses the list of repositories without a mouse.
func TestKeys(t *testing.T) {
	t.Parallel()

	site := serve(t, examples())
	b := open(t)
	b.visit(site.URL + "/repositories")

	for _, step := range []struct{ keys, focused string }{
		{"jj", "platform/worker"}, {"k", "platform/api"}, {"jjj", "web/storefront"},
	} {
		run(b, "press "+step.keys, chromedp.KeyEvent(step.keys))
		if got := evaluate[string](b, "document.activeElement.innerText"); got != step.focused {
			t.Errorf("after %s, the focus is on %q, not on %s", step.keys, got, step.focused)
		}
	}

	run(b, "press y", chromedp.KeyEvent("y"))
	b.see("Copied")
	if got := b.clipboard(); got != "docker pull registry.lan/web/storefront:2026.12.17-3" {
		t.Errorf("y copied %q", got)
	}

	run(b, "press ?", chromedp.KeyEvent("?"))
	b.see("Next and previous row")

	b.load("press g c", chromedp.KeyEvent("gc"))
	if got := run(b, "location", chromedp.Location()); !strings.HasSuffix(got, "/-/cluster") {
		t.Errorf("g c opens %s", got)
	}
}

// TestCopyOverHTTP copies at an address where browsers don't offer navigator.clipboard.
func TestCopyOverHTTP(t *testing.T) {
	t.Parallel()
	site := serve(t, examples())
	b := open(t)
	b.visit(strings.Replace(site.URL, "127.0.0.1", "registry.test", 1) + "/image")
	if evaluate[bool](b, "'clipboard' in navigator") {
		t.Fatal("the browser offers navigator.clipboard")
	}
	b.press("Copy")
	b.see("Copied")
	b.visit(site.URL + "/image")
	if got := b.clipboard(); got != "docker pull registry.lan/platform/api:2.14.0" {
		t.Errorf("copied was %q", got)
	}
}
