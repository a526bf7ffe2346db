// Package images implements the registry's operations as plain Go calls: uploading blobs, and pushing, pulling and
// deleting manifests. It waits for the replicas that a push needs, enforces quotas and signature policies, renews the
// leases that protect content from garbage collection, and repairs damaged manifests. On the leader, it also runs
// garbage collection and applies retention policies. It knows nothing about HTTP; the packages under api translate
// requests into these calls.
//
// To follow a push, read Blobs.StartUpload, Upload.Commit and Manifests.Put. To follow a pull, read Manifests.Resolve
// and Blobs.Open. Repositories changes tags and repositories that are already stored, Signers manages public keys, and
// Catalog answers the queries behind lists and web pages. Images.Describe reads what is shown about one image.
//
// Pushes, pulls and changes take a propose.Caller, which has already been authorized by the code that created it.
// Package propose repeats the authorization when permissions change, so no change is based on outdated permissions.
//
// Invariants:
//   - Content enters a repository only through Gate.ProposeContent, and reaches a client only after Gate.CheckRead.
//   - A manifest enters the Raft log only after enough nodes have synced its blobs to disk.
//   - A proposed change continues even if its caller disconnects, so that its outcome is known.
//   - Without a quorum, pulling something that this node doesn't know fails with model.ErrUnavailable, never with "not
//     found", because the content may have been pushed through another node.
//
// Most of the package's tests are in test/integration/images.
package images
