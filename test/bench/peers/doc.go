// Command peers benchmarks Pier against other registries or against an earlier build, and prints a table of the results
// and their ratios.
//
//	make bench-peers                            # against distribution, and against zot and olareg if installed
//	make bench-fleet                            # up to 1,000 machines pull at once, from Pier and from distribution
//	make bench-cache                            # the pull-through cache against distribution's proxy mode
//	make bench-import                           # pier import against skopeo sync
//	go run ./test/bench/peers -quick -rounds 1        # a smoke test of this program, which takes seconds
//	go run ./test/bench/peers -old BINARY             # bin/pier against an earlier build
//	go run ./test/bench/peers -old BINARY -rows push  # the same with only the rows that push layers
//	go run ./test/bench/peers -old BINARY -webhooks   # the same with ten webhooks, and their delivery delay
//	go run ./test/bench/peers -old BINARY -nodes 3    # the same with clusters of three nodes
//
// The servers have their default settings, except that make bench-peers turns request logging off for all of them. It
// runs zot twice: the column zot-commit syncs its writes.
//
// All servers run at the same time, and take turns doing the same work. Each has its own
// journaled ext4 file system in a private mount namespace, which the kernel removes when the server exits, even if this
// program is killed. The program needs Linux, root and e2fsprogs.
//
// Start reading in work.go, which defines what each row of the table measures.
package main
