//go:build e2e

package browser

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"pier/test/kit/wait"
)

// waitTimeout is how long a test waits for the browser.
const waitTimeout = 60 * time.Second

// tab is the only tab of a browser.
type tab struct {
	testing.TB
	ctx context.Context

	mu sync.Mutex
	// faults holds script errors, and violations of the pages' Content Security Policy.
	faults []string
}

// openBrowser starts a browser. The test fails if the browser has reported any error by the time the test ends.
func openBrowser(t testing.TB) *tab {
	t.Helper()

	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath("chromium-headless-shell"),
		// Chromium's sandbox doesn't work for root.
		chromedp.NoSandbox,
		chromedp.Flag("font-render-hinting", "none"), chromedp.Flag("host-resolver-rules", "MAP registry.test 127.0.0.1"))
	allocator, stop := chromedp.NewExecAllocator(context.Background(), options...)
	ctx, cancel := chromedp.NewContext(allocator)
	b := &tab{TB: t, ctx: ctx}

	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("The last page has:\n%s", b.text())
		}
		_ = chromedp.Cancel(ctx)
		cancel()
		stop()
		for _, fault := range b.faults {
			t.Errorf("the browser reported the error %q, want no errors", fault)
		}
	})

	// Start the browser without a timeout, because it exits when the context of this first call ends.
	b.must(chromedp.Do(ctx))
	b.must(chromedp.Listen(ctx, b.listen))
	call(b, log.Enable, cdp.Empty{})

	for _, name := range []string{"clipboard-read", "clipboard-write"} {
		_, err := chromedp.CallBrowser(ctx, browser.SetPermission, browser.SetPermissionParams{
			Permission: &browser.PermissionDescriptor{Name: name}, Setting: browser.PermissionSettingGranted,
		})
		b.must(err)
	}

	return b
}

func (b *tab) must(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func (b *tab) listen(event any) {
	fault := ""
	switch e := event.(type) {
	case *log.EventEntryAdded:
		// Ignore network errors, such as a response with status 401.
		if e.Entry.Source != log.EntrySourceNetwork {
			fault = e.Entry.Text
		}
	case *runtime.EventExceptionThrown:
		fault = fmt.Sprintf("%s: %+v", e.ExceptionDetails.Text, e.ExceptionDetails.Exception)
	case *runtime.EventConsoleAPICalled:
		fault = "a script wrote to the console"
	case *page.EventJavascriptDialogOpening:
		fault = "a script opened a dialog"
		// Dismiss the dialog, because it blocks the page.
		go func() {
			_, _ = chromedp.Call(b.ctx, page.HandleJavaScriptDialog, page.HandleJavaScriptDialogParams{})
		}()
	}

	if fault != "" {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.faults = append(b.faults, fault)
	}
}

// run runs an action of the browser, and ends the test if it fails or takes too long.
func run[T any](b *tab, what string, action chromedp.Action[T]) T {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, waitTimeout)
	defer cancel()
	out, err := chromedp.Run(ctx, action)
	if err != nil {
		b.Fatalf("the browser action %q failed: %v", what, err)
	}
	return out
}

// call sends a command of the DevTools protocol.
func call[P, R any](b *tab, command cdp.Command[P, R], params P) R {
	b.Helper()
	return run(b, command.Method, func(ctx context.Context, t *chromedp.Target) (R, error) {
		return cdp.Call(ctx, t, command, params)
	})
}

// evaluate runs JavaScript in the page, and returns the result.
func evaluate[T any](b *tab, script string) T {
	b.Helper()
	return run(b, script, chromedp.Evaluate[T](script, chromedp.EvalAwaitPromise))
}

// text returns the text that is visible. It is empty while the browser loads a page.
func (b *tab) text() string {
	ctx, cancel := context.WithTimeout(b.ctx, waitTimeout)
	defer cancel()
	text, _ := chromedp.Run(ctx, chromedp.Evaluate[string]("document.body.innerText"))
	return text
}

// visit opens a URL, and returns the HTTP status of the response.
func (b *tab) visit(url string) int {
	b.Helper()
	return int(run(b, "open "+url, chromedp.NavigateResponse(url)).Status)
}

// linkOrButtonNamed returns a selector for the first visible link or button that has the given name.
func linkOrButtonNamed(name string) chromedp.JSPath { return visible("a, button, summary", name) }

// field returns a selector for the first visible input field that has the given label.
func field(label string) chromedp.JSPath { return visible("input", label) }

func visible(selector, name string) chromedp.JSPath {
	return chromedp.JSPath(fmt.Sprintf(`[...document.querySelectorAll(%q)].find(e => e.checkVisibility() &&
		(e.ariaLabel ?? (e.labels?.[0]?.querySelector('span') ?? e.labels?.[0] ?? e).innerText).trim() === %s)`,
		selector, strconv.Quote(name)))
}

// press clicks a button that opens no page.
func (b *tab) press(name string) {
	b.Helper()
	run(b, "press "+name, chromedp.Click(linkOrButtonNamed(name)))
}

// follow clicks a link or a button that opens a page, and returns the HTTP status of the response.
func (b *tab) follow(name string) int {
	b.Helper()
	return b.load("follow "+name, chromedp.Click(linkOrButtonNamed(name)))
}

// awaitAutofocus waits until a field has the focus. The browser gives it only when it draws the page, and reports an
// error if the test has focused a field by then.
func (b *tab) awaitAutofocus() {
	b.Helper()
	run(b, "wait for the focus", chromedp.WaitVisible(chromedp.JSPath(`document.activeElement.closest('input')`)))
}

// fill types a text into a field.
func (b *tab) fill(label, text string) {
	b.Helper()
	run(b, "fill "+label, chromedp.SendKeys(field(label), text))
}

// enter types a text into a field, and presses Enter.
func (b *tab) enter(label, text string) int {
	b.Helper()
	return b.load("enter "+label, chromedp.SendKeys(field(label), text+"\r"))
}

// load runs an action that opens a page, and returns the HTTP status of the response.
func (b *tab) load(what string, action chromedp.Action[chromedp.Void]) int {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, waitTimeout)
	defer cancel()
	answer, err := chromedp.RunResponse(ctx, action)
	if err != nil {
		b.Fatalf("the browser action %q didn't load a page: %v", what, err)
	}

	// Chromium applies autofocus with the first frame, and complains if the test has moved the focus before that.
	const awaitsFocus = `document.activeElement === document.body &&
		!!document.querySelector('[autofocus]')?.checkVisibility()`
	wait.Until(b, waitTimeout, "the page has applied autofocus", func() error {
		if evaluate[bool](b, awaitsFocus) {
			return errors.New("no element has the focus")
		}
		return nil
	})

	return int(answer.Status)
}

// waitForText waits until the page shows all of the given texts.
func (b *tab) waitForText(texts ...string) {
	b.Helper()
	for _, text := range texts {
		wait.Until(b, waitTimeout, "the page has "+text, func() error {
			if !strings.Contains(b.text(), text) {
				return errors.New("the text isn't visible")
			}
			return nil
		})
	}
}

// withoutScripts turns off the scripts of all pages.
func (b *tab) withoutScripts() {
	call(b, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: true})
}

// clipboard returns the text in the browser's clipboard.
func (b *tab) clipboard() string {
	b.Helper()
	return evaluate[string](b, "navigator.clipboard.readText()")
}
