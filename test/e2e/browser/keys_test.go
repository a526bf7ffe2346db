//go:build e2e

package browser

import (
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// The list of repositories can be used without a mouse.
func TestKeyboardShortcutsNavigateAndCopy(t *testing.T) {
	t.Parallel()

	site := serve(t, examples())
	b := openBrowser(t)
	b.visit(site.URL + "/repositories")

	for _, step := range []struct{ keys, focused string }{
		{"jj", "platform/worker"}, {"k", "platform/api"}, {"jjj", "web/storefront"},
	} {
		run(b, "press "+step.keys, chromedp.KeyEvent(step.keys))
		if got := evaluate[string](b, "document.activeElement.innerText"); got != step.focused {
			t.Errorf("after pressing %s, the focus is on %q, want %q", step.keys, got, step.focused)
		}
	}

	run(b, "press y", chromedp.KeyEvent("y"))
	b.waitForText("Copied")
	if got := b.clipboard(); got != "docker pull registry.lan/web/storefront:2026.12.17-3" {
		t.Errorf("pressing y copied %q, want the pull command for web/storefront", got)
	}

	run(b, "press ?", chromedp.KeyEvent("?"))
	b.waitForText("Next and previous row")

	b.load("press g c", chromedp.KeyEvent("gc"))
	if got := run(b, "location", chromedp.Location()); !strings.HasSuffix(got, "/-/cluster") {
		t.Errorf("pressing g and c opened %s, want the Cluster page", got)
	}
}

// The Copy button also works over plain HTTP, where browsers don't offer navigator.clipboard.
func TestCopyButtonWorksOverHTTP(t *testing.T) {
	t.Parallel()
	site := serve(t, examples())
	b := openBrowser(t)
	b.visit(strings.Replace(site.URL, "127.0.0.1", "registry.test", 1) + "/image")
	if evaluate[bool](b, "'clipboard' in navigator") {
		t.Fatal("the browser offers navigator.clipboard over plain HTTP, so the fallback can't be tested")
	}
	b.press("Copy")
	b.waitForText("Copied")
	b.visit(site.URL + "/image")
	if got := b.clipboard(); got != "docker pull registry.lan/platform/api:2.14.0" {
		t.Errorf("the Copy button copied %q, want the pull command for platform/api:2.14.0", got)
	}
}
