// Package upstream is a registry in memory that tests of the mirror pull from. Unlike a real one, it runs on the fake
// clock, counts its requests, and can fail or lie in any way. The tests in test/docker use real registries.
package upstream
