// Package cosign creates image signatures in the formats of the cosign tool, for tests that need many signatures or
// invalid ones. Start with [NewKey] and [Key.Sign].
//
// The tests in images/signature and test/e2e/docker/clients check Pier against the output of the real tool.
package cosign
