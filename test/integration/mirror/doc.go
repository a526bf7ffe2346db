// Package mirror tests pull-through caches and scheduled syncs.
// It uses the package pier/images/mirror together with the layers above it.
//
// # Other registries
//
// The files upstreams_*.go check that Pier can cache, sync and import images from each major registry. They contact no
// real service: each registry is an imitation, built from public documentation, source code and bug reports.
//
// Start reading at checkContract in upstreams_contract_test.go. A profile (upstreams_profiles_test.go) describes one
// registry as a list of traits, which are middlewares in front of the registry in test/kit/upstream. A method
// (upstreams_methods_test.go) is one way in which Pier gets images. Every profile runs with every method.
//
// To cover a newly reported behavior, add a trait to the registry's profile, and cite the report above it.
package mirror
