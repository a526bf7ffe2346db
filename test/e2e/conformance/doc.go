// Command conformance runs the official conformance suite of the OCI distribution specification against Pier. It fails
// if any test fails, is skipped or is disabled, apart from two exceptions that suite.go explains.
//
//	go run ./test/e2e/conformance                               # all scenarios, for versions 1.1 and dev of the spec
//	go run ./test/e2e/conformance -scenario three -version dev  # one scenario and one version
//	go run ./test/e2e/conformance -registry 127.0.0.1:5000      # a registry that is already running
//
// The scenarios, which are in scenario.go, are:
//   - one: a single node.
//   - three: three nodes behind a proxy that sends every request to a random node.
//   - secure: the same with HTTPS and access control. The suite's user has only the permissions that it needs.
//   - kill: three nodes behind the proxy, while the leader is killed and restarted every ten seconds. Here the proxy
//     retries a request after a 503, but after no other error.
//
// The nodes are processes of the pier binary, so a killed node really dies.
//
// A pinned version of the suite is installed below .build/, so it isn't a dependency of this module. The first run
// therefore needs the Go module proxy, which is why this is a command and not a Go test. A failed run leaves its logs
// and reports in a directory below .build/conformance/.
package main
