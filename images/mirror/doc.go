// Package mirror fills repositories from other registries, called upstreams. Fetching images when clients pull them
// makes Pier a pull-through cache. A scheduled sync fetches them in advance, and removing the upstream after a sync
// completes a migration.
//
// Start with Mirror and Repository in mirror.go. A pull continues in manifests.go, resolve.go and blobs.go.
// tag_rules.go decides whether a tag may move, and update.go moves it. Scheduled syncs begin in syncer.go, and eviction
// in evict.go and quota.go. Package remote sends the requests to upstreams, and package transfer copies whole images.
// DESIGN.md gives the reasons for the design.
//
// Invariants:
//   - Nothing enters the state before its digest has been verified.
//   - A blob is linked only after the upstream has sent its bytes, and has confirmed that the repository has it.
//   - A pull moves a tag away from a complete image only when the new image is complete for the platforms in use.
//   - An upstream never changes a repository that clients have pushed to.
//   - One node queries the upstream for a repository's manifests, and one node downloads each blob. If that node is
//     down, another one takes over.
//   - Eviction removes only layers, and only those that the upstream still has.
//
// Most of the package's tests are in test/integration/registries.
package mirror
