//go:build e2e

package browser

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/accessibility"
	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"golang.org/x/sync/errgroup"
)

// The test checks every page at desktop and phone widths, in the light and dark themes, and in English and Korean. If
// PIER_SCREENSHOTS names a directory, the test saves screenshots there.
func TestPagesAreAccessible(t *testing.T) {
	t.Parallel()

	pictures := os.Getenv("PIER_SCREENSHOTS")
	all := examples()
	site := serve(t, all)
	b := openBrowser(t)

	for _, language := range []string{"en", "ko"} {
		call(b, network.SetExtraHTTPHeaders,
			network.SetExtraHTTPHeadersParams{Headers: network.Headers{"Accept-Language": language}})

		for _, e := range all {
			b.visit(site.URL + "/" + e.name)
			for _, width := range []int64{1280, 390} {
				run(b, "resize", chromedp.EmulateViewport(width, 800))
				for _, theme := range []string{"light", "dark"} {
					call(b, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
						Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: theme}},
					})

					screen := fmt.Sprintf("%s-%d-%s", language, width, theme)
					b.check(e.name + "-" + screen)
					if pictures != "" {
						b.savePictures(pictures, e.name, screen)
					}
				}
			}

			// Opening the dialogs has moved the focus.
			b.visit(site.URL + "/" + e.name)
			for _, fault := range append(b.unnamedControls(), b.focusFaults()...) {
				t.Errorf("page %s in the language %s has an accessibility problem: %s", e.name, language, fault)
			}
		}
	}
}

// savePictures saves a picture of the whole page, and of its menus and dialogs unless an earlier page had them.
func (b *tab) savePictures(directory, page, screen string) {
	b.Helper()
	path := func(name string) string { return filepath.Join(directory, name+"-"+screen+".png") }
	save := func(name string) {
		b.must(os.WriteFile(path(name), run(b, "picture", chromedp.FullScreenshot(100)), 0o644))
	}
	save(page)
	for _, id := range evaluate[[]string](b, "[...document.querySelectorAll('[popover]')].map(menu => menu.id)") {
		kind, _, _ := strings.Cut(id, ":") // The rest names a row.
		if _, err := os.Stat(path("menu-" + kind)); err != nil {
			menu := fmt.Sprintf("document.getElementById(%q)", id)
			button := fmt.Sprintf("document.querySelector('[popovertarget=%q]')", id)
			evaluate[bool](b, menu+".showPopover({ source: "+button+" }) ?? true")
			save("menu-" + kind)
			evaluate[bool](b, menu+".hidePopover() ?? true")
		}
	}
}

// check fails the test if check.js finds an accessibility problem on the page.
func (b *tab) check(name string) {
	b.Helper()
	script, err := os.ReadFile("check.js")
	b.must(err)
	for _, fault := range evaluate[[]string](b, string(script)) {
		b.Errorf("page %s has an accessibility problem: %s", name, fault)
	}
}

// unnamedControls returns the controls without a name for screen readers.
func (b *tab) unnamedControls() (faults []string) {
	b.Helper()
	for _, n := range call(b, accessibility.GetFullAXTree, accessibility.GetFullAXTreeParams{}).Nodes {
		if n.Ignored || n.Role == nil || slices.Contains([]string{`"RootWebArea"`, `"main"`}, string(n.Role.Value)) ||
			n.Name != nil && string(n.Name.Value) != `""` {
			continue
		}
		for _, p := range n.Properties {
			if p.Name == accessibility.PropertyNameFocusable && string(p.Value.Value) == "true" {
				faults = append(faults, fmt.Sprintf("a %s has no name", n.Role.Value))
			}
		}
	}
	return faults
}

// focusFaults tabs through the whole page, and returns the problems that it finds. Every visible control must get the
// focus in document order, and must show a focus outline.
func (b *tab) focusFaults() []string {
	b.Helper()
	stops := evaluate[int](b, `(() => {
		const stops = [...document.querySelectorAll('a, button, input, textarea, select, summary, code')]
			.filter(e => e.type !== 'hidden' && e.checkVisibility() &&
			(e.localName !== 'code' || e.scrollWidth > e.clientWidth))
		// A field or an error may have the focus from the start.
		window.left = stops.filter(e => document.activeElement.compareDocumentPosition(e) & Node.DOCUMENT_POSITION_FOLLOWING)
		window.faults = []
		document.addEventListener('focusin', ({ target }) => {
			if (target !== left.shift()) faults.push('focused out of order: ' + target.outerHTML.slice(0, 120))
			if (getComputedStyle(target).outlineStyle === 'none')
				faults.push('the focus is invisible: ' + target.outerHTML.slice(0, 120))
		})
		return left.length + 3 * left.filter(e => e.type === 'date').length // a date has three parts and a button
	})()`)
	b.holdTab(stops)
	return evaluate[[]string](b, "faults.concat(left.map(e => 'never focused: ' + e.outerHTML.slice(0, 120)))")
}

// holdTab repeats the Tab key. It sends all key events at once, because the pages have thousands of controls, and the
// browser would otherwise draw the focus on each of them.
func (b *tab) holdTab(repeats int) {
	b.Helper()
	keyDown := *kb.Encode('\t')[0]

	run(b, "hold Tab", chromedp.Func(func(ctx context.Context, target *chromedp.Target) error {
		var group errgroup.Group
		for range repeats {
			group.Go(func() error {
				_, err := cdp.Call(ctx, target, input.DispatchKeyEvent, keyDown)
				return err
			})
		}
		return group.Wait()
	}))
}
