// Command peers benchmarks Pier against other registries or against an earlier build, and prints a table of the results
// and their ratios.
//
//	make bench-peers                                  # one node and then three, against other registries
//	go run ./test/bench/peers -nodes 1                # only one node, against distribution and zot
//	go run ./test/bench/peers -nodes 3                # only three nodes, against distribution on MinIO
//	make bench-fleet                                  # up to 1,000 machines pull at once, from Pier and distribution
//	make bench-crowd                                  # 10,000 machines pull from three nodes within a minute
//	make bench-cache                                  # the pull-through cache against distribution's proxy mode
//	go run ./test/bench/peers -quick -rounds 1        # a smoke test of this program, which takes seconds
//	go run ./test/bench/peers -old BINARY             # bin/pier against an earlier build
//	go run ./test/bench/peers -old BINARY -rows push  # the same with only the rows that push layers
//	go run ./test/bench/peers -old BINARY -nodes 3    # the same with three nodes, and the bytes that each one sends
//	go run ./test/bench/peers -old BINARY -distant    # a push while the third node is 20 ms and 100 Mbit/s away
//	go run ./test/bench/peers -old BINARY -all        # one node, three nodes and -distant
//
// The clients use TLS and tokens, except in the cache benchmark. Like Docker, they send a HEAD request
// before and after each upload. The other registries have no token service, so this program signs their tokens. In the
// fleet benchmark, distribution requires no authentication.
//
// The servers have their default settings, except that make bench-peers turns request logging off for all of them. It
// runs zot twice: the column zot-commit syncs its writes. It skips zot and MinIO unless the commands zot and minio are
// in PATH. Build them outside this repository.
//
// Three Pier nodes are compared with three instances of distribution on three MinIO nodes; see minio.go. That setup
// runs twice, with redirects on and off, and each row compares Pier with the faster of the two. On both sides, the
// clients spread their requests over all nodes, and the nodes talk to each other over TLS. A round has half as many
// operations as with one node.
//
// All servers run at the same time, and take turns doing the same work. Each node has its own journaled ext4 file
// system in a private mount namespace, which the kernel removes when the node exits, even if this program is killed.
// The network is private too. The program needs Linux, root, e2fsprogs, iproute2 and util-linux.
//
// Start reading in work.go, which defines what each row of the table measures.
package main
