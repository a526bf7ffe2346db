// Package simulation tests Pier's features in combination. It runs random operations and faults on a cluster of real
// nodes with a fake clock, and compares the cluster with a small model after every step. Start reading in
// simulation_test.go.
//
// # A run
//
// A seed selects a topology, such as three racks and a cache node, and a sequence of steps from the table in
// operations_test.go. Faults accumulate during a round of steps. At the end of the round all faults end, and the
// cluster must become healthy by itself. Each round begins with a few scenarios, which are steps that start in a
// healthy cluster and put one promise to a strict test. Any fifteen consecutive seeds run every scenario.
//
// A cluster hour lasts six seconds, so sweeps, retention and the removal of files run all the time. Scenarios skip
// hours to reach the end of a lease, and some seeds start in a cluster that is two weeks old. Most seeds keep a very
// short Raft log, so a node that was away needs a snapshot. The others keep the default log, and start with more than
// a thousand entries.
//
// While there are faults, a request may fail, and a failed change may still take effect. The model therefore tracks
// every image that a tag may point at. A wrong response is never acceptable, and neither is a broken promise:
//
//   - After every push, a write quorum has the image, and no node serves the tag's previous image.
//   - Once a revocation or a purge has returned, no node serves what it has taken away.
//   - A change of a tag or a grant that its client has abandoned doesn't undo a newer one, outside the manual's window.
//   - After every step, Pier hasn't deleted any replica that an image needs.
//   - When the status, a command or the restart probe says that nodes can stop, the simulation stops or destroys them,
//     and pushes and pulls must still work.
//   - After every round, every image has all its replicas and can be pulled without its upstream, the webhook has
//     announced every push in order, and all nodes enforce the same permissions and settings.
//   - After every round, the replicated audit log has every acknowledged administrative change. Calls that may have no
//     command to carry their record, such as drains, count only if their step has healed the cluster first.
//   - After every round, the replicas are spread across the zones, the listings are complete, and every image in the
//     trash can be restored with all its platforms.
//   - An image stays until its undo period ends, and as long as it is pulled or in use. After that, Pier removes it.
//   - An untagged image stays with its platforms and signature exactly as long as a model of the keep-untagged rule
//     says, while the rule, the leader and the command level change, and across restores.
//   - A tagged platform stays signed after the undo period of its build.
//   - Retention deletes exactly the tags that an independent model expects, and spares a restored tag. No fault lets
//     the owner of a namespace act outside it.
//   - From the finalization on, a narrower policy lifts no protection of a broader one, whereas an exception does.
//     Policies that are set together take effect together.
//   - No fault makes a node serve a mirrored image that is private, or that a policy, a delay or a purge withholds.
//   - The webhook announces each new finding in an acknowledged report, and none that is on the allowlist.
//   - An export to another registry delivers no outdated image, and is complete if it says so.
//   - A scanner's report replaces its last one, and survives on a mirrored image. No fault lets a scanner move a tag.
//   - While one node hangs, or loses its port, a link or its disk, requests to the other nodes succeed within seconds.
//   - A push outlives the node that has its upload, and crosses a broken link. No detour hides a partition.
//   - A node repairs its damaged or diverged state, and no node raises a false alarm. A repair costs about one
//     snapshot, and doesn't wait for a minority that is down. A node on which a command panics keeps serving pulls.
//   - Pulls that keep failing show in the status, until they work again.
//   - After the run, the replicated states of all nodes are equal.
//
// # Running it
//
//	go test ./test/simulation                  # a few steps; two seeds with FULL_TESTS=1, six with LONG_TESTS=1
//	make simulate SEEDS=1-500                  # a range of seeds, on all cores
//	make simulate SEEDS=17 COUNT=10            # one seed, ten times
//	make simulate SEEDS=1-20 ONLY=crash,drain  # only these operations and scenarios
//	make planted-bugs                          # checks that the simulation finds known bugs
//
// A failure prints the seed, the steps, and the path of a file with the nodes' logs. A seed fixes the sequence of
// operations, but not node IDs, digests or goroutine scheduling, so a failure may take several runs to recur.
//
// A run of at least 100 seeds without ONLY also fails if an operation or a scenario never succeeded, or if no seed
// reached one of the rare branches in coverage_test.go. `go test -v` prints the counts.
//
// # Adding an operation
//
// Write a function that takes the simulation, and add a row to the table. deleteTag is a short example. The function
// takes its random choices from s.random, tells the model about a change before it sends the request, and acknowledges
// the change if the request succeeds. It reports a broken promise with s.failf. If it needs a cluster without faults,
// it calls s.heal first, or goes into the table of scenarios. It returns whether it has succeeded. Finally, extend
// bugs_test.go with a bug that only the new operation finds.
//
// # Limits
//
//   - A crash loses no unsynced writes, and no write to a full disk fails with ENOSPC. On a hung disk, only one write
//     hangs, while those of Raft continue. Package chaos covers all three.
//   - All nodes run the same code, although some seeds begin at an earlier command level. At least two nodes store
//     blobs whenever clients push, and at most one has a damaged state.
//   - Most checks allow a minute of retries. Only the scenario gray-failure limits how long a request may take.
//   - test/TESTING.md lists the settings that are shrunk. No certificate, unfinished upload or removed file expires, no
//     backup renews its hold, and all backups are from the same day.
//   - The registry is small. No sweep or retention run needs a second batch, and no compaction starts by itself.
//   - Nothing uses the web UI, the command line, TLS for clients, identity providers, imports, bundles, S3
//     or encrypted backups, and no client floods a node.
package simulation
