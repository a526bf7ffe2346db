// Package browser tests the web UI in a real browser, against a cluster of three nodes. The tests find links and
// buttons by their visible labels, and fail if the browser reports a script error or a blocked script. Start reading in
// browser_test.go, which drives the browser.
//
// The package is a separate module, so that the other tests don't need chromedp. Run it with `make test-browser`. The
// tests have the build tag e2e, and fail if Chromium isn't installed. One test also needs a Docker engine on the same
// machine, and the test of the manual's site needs MkDocs with the Material theme.
package browser
