// Package registries tests how Pier exchanges images with other registries and with archives. A file's prefix names its
// topic.
//
// # Pull-through caches and scheduled syncs
//
// The files mirror_*.go test the package pier/images/mirror together with the layers above it. Start reading in
// mirror_fixture_test.go.
//
// # The behavior of other registries
//
// The files upstreams_*.go check that Pier can cache, sync and import images from each major registry. They contact no
// real service: each registry is an imitation, built from public documentation, source code and bug reports.
//
// Start reading at checkContract in upstreams_contract_test.go. A profile (upstreams_profiles_test.go) describes one
// registry as a list of traits, which are middlewares in front of the registry in test/kit/upstream. A method
// (upstreams_methods_test.go) is one way in which Pier gets images. Every profile runs with every method.
//
// To cover a newly reported behavior, add a trait to the registry's profile, and cite the report above it.
//
// # Imports and exports
//
// The files transfer_*.go test the package pier/images/transfer together with the layers above it. Start reading in
// transfer_fixture_test.go.
//
// # Replication
//
// The files replicate_*.go test how `pier export URL` copies images to another registry and keeps them current. The
// destinations are a second Pier and go-containerregistry's registry, which both work on the fake clock. The tests in
// test/e2e/replication run the command itself against Distribution. Start reading in replicate_fixture_test.go.
package registries
