// Package registry serves the /v2 API of the OCI distribution spec: blobs, uploads, manifests, tags, referrers and the
// catalog. It deals only with HTTP. A handler parses the request, calls package images, and writes the response; it
// never proposes a Raft command itself.
//
// Start reading at Registry.Serve, which parses the path into a route (route.go), looks up the handler and the
// permission that it requires (endpoints.go), and authorizes the caller. A push continues in uploads.go and then in
// manifests.go. A pull continues in manifests.go and then in blobs.go.
//
// The package keeps these invariants:
//   - Blobs are streamed, except for the small ones that relayUpload buffers. Manifests, which are at most 4 MiB, are
//     read into memory.
//   - Content that has a digest is sent unchanged. It is never compressed, and only a blob in the bucket may be
//     answered with a redirect (blobs_send.go).
//   - An upload belongs to the node that started it, which is called its owner. The upload's ID contains the owner's
//     ID, so that other nodes can relay requests to the owner (relay.go).
package registry
