// Package transfer is the one engine that copies images, together with their platforms, layers and referrers.
//
// It has three entry points. Copy streams everything from a Source to a Destination. The import, export and restore
// commands use it, and reach the cluster as ordinary clients, so the caller's permissions apply. A Replicator does the
// same from the cluster to another registry. Sync serves destinations that obtain blobs by themselves: mirrored
// repositories, and the OCI layouts in a backup.
//
// Start with copy.go, which selects repositories. Then read repository.go, which orders and sets tags, and walk.go,
// which follows the references of one image. Most other files implement a Source: the directories of distribution and
// zot, OCI layouts, `docker save` archives, bundles, other registries, and the cluster itself.
//
// Invariants:
//   - A source is only read, and only below its root directory.
//   - A manifest keeps its bytes. It is stored after everything that it references, and its tag is set last.
//   - A repository receives only the layers that the same repository has in the source.
//   - An image that fails doesn't stop the others, and a referrer that fails doesn't stop its subject.
//   - Whatever is left out appears in the Result, as a Failure or as a Note.
//   - No transfer depends on an earlier one. Repeating a transfer sends what the destination still lacks.
//   - Every list and every graph of manifests in a source has a size limit.
//
// Most of the package's tests are in test/integration/registries.
package transfer
