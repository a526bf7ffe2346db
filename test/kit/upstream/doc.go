// Package upstream is an in-memory registry that tests of the pull-through cache pull from. Unlike a real registry, it
// works on the fake clock, counts its requests, and can fail or return wrong content on demand. The tests in
// test/e2e/docker use real registries.
//
// Start with [Registry.Put] to publish an image, and [Registry.Fail] to inject a fault. Tests of `pier export` push
// to [NewWritable] instead.
package upstream
