// Package transfer copies images between a cluster and files or other registries. It runs in the commands import,
// export and restore, and reaches the cluster as any client does, so the caller's rights hold.
//
// Copy reads a Source and writes to a Destination. The sources are the directories of distribution and zot, OCI
// layouts, files of `docker save`, bundles, registries, and the cluster itself. Export is a Copy into a bundle.
//
// Invariants:
//   - A source is only read, and only below its root.
//   - A manifest keeps its bytes. It is stored after all that it references, and its tag is set last.
//   - A repository gets only the layers that it has in the source.
//   - An image that fails doesn't stop the others.
//   - Copy keeps no state between calls. A repeated call sends what the destination still lacks.
//   - Each list and each tree of manifests in a source has a limit.
package transfer
