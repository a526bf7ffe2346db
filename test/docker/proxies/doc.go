// Package proxies runs Debian's nginx, Caddy and HAProxy with the configurations of docs/proxies.md. Its test has the
// build tag docker, like the other tests that need installed programs.
package proxies
