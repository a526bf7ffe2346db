// Package cosign makes signatures as cosign does, for tests that need many of them, or wrong ones. The tests of
// images/signature and test/docker/clients use the output of the real program.
package cosign
