// Package proxy is a reverse proxy for tests that sends every HTTP request to a random node. This is the hardest case
// for a cluster, because requests that belong together usually reach different nodes. Start with [New] and [Config].
//
// Bodies are streamed in both directions, and nothing is rewritten: the registry's Location headers are relative, and a
// test should fail if they aren't. If Config.Retry is set, the proxy retries a request after a 503, provided that its
// body fits into memory.
//
// The proxy deliberately has no health checks or sticky sessions, and doesn't serve TLS itself. It runs in front of
// real processes, so its own tests use real sockets too.
package proxy
