// Package proxy is a reverse proxy for tests that sends every HTTP request to a random node. This is the hardest case
// for a cluster: requests that belong together usually reach different nodes.
//
// Bodies are streamed in both directions, and nothing is rewritten: the registry's Location headers are relative, and a
// test should fail if they aren't. The proxy retries only if Config.Retry is set, and then only after a 503 and only
// requests that fit into its memory limit.
//
// On purpose, it has no health checks and no sticky sessions, and doesn't serve TLS itself. It stands in front of real
// processes, so its own tests use real sockets too.
package proxy
