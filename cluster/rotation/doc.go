// Package rotation replaces the cluster's shared secret without downtime. The leader first distributes the new secret
// to all members, and then records in the replicated state that they must use it. It starts each further step only when
// all members have finished the previous one.
//
// Start reading at Rotator.Rotate, which begins a rotation, and at Rotator.Run, which carries it out on each node.
// cluster/DESIGN.md describes the steps.
//
// Invariants:
//
//   - The replicated state contains only fingerprints, never a secret.
//   - Every member accepts a secret before any member signs with it.
//   - A node writes a secret to its file before it uses that secret.
package rotation
