// Package proxies tests the reverse proxy configurations in docs/guides/proxies.md with Debian's nginx, Caddy and
// HAProxy. Start reading at TestDocumentedProxiesWork in proxies_test.go. The tests in doctor_test.go run
// `pier doctor --image` through those proxies.
//
// The tests have the build tag e2e, like the other tests that need installed programs.
package proxies
