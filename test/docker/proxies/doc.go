// Package proxies tests the reverse proxy configurations in docs/proxies.md with Debian's nginx, Caddy and HAProxy. The
// test is in proxies_test.go. It has the build tag docker, like the other tests that need installed programs.
package proxies
