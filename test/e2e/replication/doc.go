// Package replication runs `pier export URL` as a process, against real registries: Distribution with a password,
// Distribution with a token service, and a second Pier. The tests in test/integration/registries cover the rarer faults
// on a fake clock.
//
//	make test-replication                                      # installs Distribution, and runs the tests
//	ZOT=/path/to/zot make test-replication                     # also pushes to zot
//	SEED=17 make test-replication ARGS='-v -run RandomKills'   # repeats the operations of a randomized run
//	make bench-export                                          # compares with `skopeo sync`, and copies a 2 GB layer
//
// The tests have the build tag e2e. Start reading in destinations_test.go.
package replication
