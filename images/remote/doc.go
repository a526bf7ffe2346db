// Package remote reads images from other registries. The pull-through cache, scheduled syncs and `pier import` all use
// it, so they have the same timeouts, size limits and protection against redirects into private networks.
//
// Start with Client in client.go, which sends requests and classifies their failures. The requests themselves are in
// content.go and lists.go, and Health decides how long to back off from a failing registry.
//
// Invariants:
//   - The registry isn't trusted. Every manifest and list is limited in size and in time.
//   - A manifest that was requested by digest matches that digest. Verifying blobs is up to the caller.
//   - An *Error contains no credentials, signed URLs or control characters, so it can be shown to clients.
package remote
