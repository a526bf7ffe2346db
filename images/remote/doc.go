// Package remote reads images from other registries, and pushes images to them. The pull-through cache, scheduled
// syncs, `pier import` and `pier export` all use it, so they have the same timeouts, size limits and protection against
// redirects into private networks.
//
// Start with Client in client.go. The requests are in content.go, lists.go, referrers.go and ping.go. auth.go and
// helpers.go supply tokens and credentials. classify.go finds out how much of a registry is failing, and Health decides
// how long to back off. Pusher in push.go adds the requests that write.
//
// Invariants:
//   - The registry isn't trusted. Every manifest and list is limited in size and in time.
//   - Only a GET with a fresh token proves that content is missing or unavailable. A Pusher needs no such proof,
//     because sending content twice does no harm.
//   - A manifest that was requested by digest matches that digest. Verifying blobs is up to the caller.
//   - An *Error contains no credentials, signed URLs or control characters, so it can be shown to clients.
package remote
