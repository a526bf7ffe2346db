// Package images is what Pier does with images, as plain Go calls: put a blob, put a manifest, resolve, open, delete.
// It counts the copies that a push needs, enforces quotas, renews leases and repairs damaged manifests. It also does
// the leader's regular work: sweeps and retention.
//
// Start with Manifests.Put and Manifests.Resolve. Repositories changes tags and repositories that are already stored,
// Signers manages public keys, and Catalog answers the queries behind lists and pages.
//
// Pushes, pulls and changes take a Caller. The package doesn't decide what a caller may do: the code that makes the
// Caller has done that. But it keeps the decision current, so a node with outdated permissions changes nothing.
//
// Invariants: a manifest enters the log only after enough nodes have synced its blobs. A change that was proposed
// continues if its caller goes away, so that its outcome is known. Without a majority, something unknown is
// model.ErrUnavailable, never "not found".
//
// The package speaks no HTTP. The packages below api turn requests into these calls.
package images
