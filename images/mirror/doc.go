// Package mirror copies repositories from other registries, the upstreams. A copy that is fetched when a client pulls
// is a cache. One that is fetched ahead is a mirror, and after the removal of its upstream, a migration.
//
// Invariants: nothing enters the state before its digest was checked. A blob is linked only after the upstream has said
// that the repository has it. An upstream never changes a repository that was pushed to. One node asks the upstream
// about the manifests of a repository, and one node downloads each blob; if that node is down, another one does.
// Eviction removes only layers, and only those that the upstream still has.
package mirror
