//go:build e2e

package browser

import (
	"bufio"
	"cmp"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/chromedp/chromedp"

	"pier/test/kit/process"
)

// The test opens the pages of `pier dev --demo` that appear as screenshots in the manual, and checks that they load.
// `make docs-screenshots` saves the screenshots in docs/images.
func TestDemoScreenshotsShowPagesThatLoad(t *testing.T) {
	directory := cmp.Or(os.Getenv("PIER_TEST_PICTURES"), t.TempDir())
	site, password := startDemo(t)

	b := openBrowser(t)
	run(b, "resize", chromedp.EmulateViewport(1200, 640, chromedp.EmulateScale(1.5)))

	b.visit(site + "/-/login")
	run(b, "fill the name", chromedp.SendKeys(chromedp.JSPath(`document.querySelector("[name=name]")`), "example-admin"))
	b.enter("Password", password)

	for _, page := range []struct{ file, path, text string }{
		{"ui.png", "/example-shop/web", "v2.1.0"},
		{"ui-namespace.png", "/example-shop", "web"},
		{"ui-security.png", "/-/security", "example-shop"},
		{"ui-activity.png", "/-/activity", "example-admin"},
		{"ui-cluster.png", "/-/cluster", "node3"},
	} {
		if status := b.visit(site + page.path); status != http.StatusOK {
			t.Fatalf("GET %s: status = %d, want 200", page.path, status)
		}
		b.waitForText(page.text)

		picture := run(b, "picture", chromedp.CaptureScreenshot())
		b.must(os.WriteFile(filepath.Join(directory, page.file), picture, 0o644))
	}
}

// startDemo runs `pier dev --demo` until the test ends.
func startDemo(t *testing.T) (site, password string) {
	binary, err := process.Build(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}

	demo := exec.CommandContext(t.Context(), binary, "dev", "--demo", "--port", "5871")
	demo.Cancel = func() error { return demo.Process.Signal(os.Interrupt) }
	demo.Stderr = t.Output()

	output, err := demo.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := demo.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = demo.Wait() }) // The error only says that the demo was interrupted.

	invitation := regexp.MustCompile(`Open (\S+)/-/login, .* password (\w+)`)
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if match := invitation.FindStringSubmatch(lines.Text()); match != nil {
			return match[1], match[2]
		}
	}

	t.Fatal("pier dev --demo printed no password, want one for logging in")
	return "", ""
}
