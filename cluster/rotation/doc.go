// Package rotation replaces the cluster's secret while the nodes run. The leader gives all members the new secret. Then
// it writes into the state that they must use it. It starts each further step when all members have finished the
// previous one. cluster/DESIGN.md has the steps.
//
// Invariants:
//
//   - The replicated state has only fingerprints, never a secret.
//   - Every member accepts a secret before any member uses it.
//   - A node writes a secret to its file before it uses it.
package rotation
