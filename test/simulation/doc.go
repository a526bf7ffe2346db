// Package simulation tests Pier's features in combination. It runs random operations and faults on a cluster of real
// nodes with a fake clock, and compares the cluster with a small model after every step. Start reading in
// simulation_test.go.
//
// # A run
//
// A seed selects a topology, such as three racks and a cache node, and a sequence of steps from the table in
// operations_test.go. Faults accumulate during a round of steps. At the end of the round all faults end, and the
// cluster must become healthy by itself.
//
// While there are faults, a request may fail, and a failed change may still take effect. The model therefore tracks
// every image that a tag may point at. A wrong response is never acceptable, and neither is a broken promise:
//
//   - After every push, the image is on two disks, and no node serves the tag's previous image without a warning.
//   - After every step, Pier hasn't deleted any replica that an image needs.
//   - When the status, a command or the restart probe says that nodes can stop, the simulation stops or destroys them,
//     and pushes and pulls must still work.
//   - After every round, every image has all its replicas and can be pulled without its upstream, the webhook has
//     announced every push in order, and all nodes enforce the same permissions and settings.
//   - After every round, the replicated audit log has every acknowledged administrative change. Calls that may have no
//     command to carry their record, such as drains, count only if their step has healed the cluster first.
//   - Retention deletes exactly the tags that an independent model expects, and no fault lets the owner of a namespace
//     act outside it.
//   - No fault makes a node serve a mirrored image that a policy, a delay or a purge withholds.
//   - A scanner's report replaces its last one, and survives on a mirrored image. No fault lets a scanner move a tag.
//   - After the run, the replicated states of all nodes are equal.
//
// # Running it
//
//	go test ./test/simulation                  # one seed for each topology
//	make simulate SEEDS=1-500                  # a range of seeds, on all cores
//	make simulate SEEDS=17 COUNT=10            # one seed, ten times
//	make simulate SEEDS=1-20 ONLY=crash,drain  # only these operations
//	make planted-bugs                          # checks that the simulation finds known bugs
//
// A failure prints the seed, the steps, and the path of a file with the nodes' logs. A seed fixes the sequence of
// operations, but not node IDs, digests or goroutine scheduling, so a failure may take several runs to recur.
//
// # Adding an operation
//
// Write a function that takes the simulation, and add a row to the table. deleteTag is a short example. The function
// takes its random choices from s.random, tells the model about a change before it sends the request, and acknowledges
// the change if the request succeeds. It reports a broken promise with s.failf. If it needs a cluster without faults,
// it calls s.heal first. Finally, extend bugs_test.go with a bug that only the new operation finds.
//
// # Limits
//
// A crash loses no unsynced writes, and no write to a full disk fails with ENOSPC. Package chaos covers both. All nodes
// run the same version, and at least two of them store blobs whenever clients push.
package simulation
