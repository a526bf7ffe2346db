// Package registry answers /v2 as in the OCI distribution spec: blobs, uploads, manifests, tags, referrers and the
// catalog. A handler parses the request, calls package images, and writes the answer. It proposes no command itself.
//
// A path is parsed once into a route, and a table says which right each endpoint requires. Bodies are streamed; only a
// manifest is read whole, at most 4 MiB. Content with a digest is sent unchanged: never compressed, never redirected.
// An upload belongs to the node that started it. The upload's ID contains that node's ID, and other nodes relay its
// requests there.
package registry
