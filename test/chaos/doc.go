// Command chaos runs a cluster of real Pier processes, puts load and faults on it, and checks that every acknowledged
// push is there. Each node has a network namespace and an ext4 disk of its own. A fault can cut the disk's power.
// Clients also pull through an upstream that comes and goes, and a webhook must learn of each change.
//
//	go run ./test/chaos -minutes 10              random faults
//	go run ./test/chaos -faults "power cut,wipe" only faults whose names contain one of these
//	go run ./test/chaos -zones -minutes 10       seven nodes in zones, with more faults
//	go run ./test/chaos -case outdated-disk      one constructed situation; -case all runs each
//	go run ./test/chaos -without fsync           a build without fsync, in which the test must find lost pushes
//
// With -zones, six nodes are in three zones with --replicas 3. The seventh is a cache that must never vote. Faults also
// destroy a zone with its disks, and kill the origin or a follower of a large upload. While a zone is gone, the other
// nodes must serve acknowledged images and take pushes. In the end, each blob must have exactly one copy in each zone,
// and no node may have the copy of an upload. The build of -without zones must fail this, and the case lost-zone.
//
// It exits with 1 when a promise was broken and with 2 when the cluster could not be set up. It needs Linux, root,
// iproute2, nftables, util-linux and e2fsprogs, and about 1.5 GB of memory for each node's disk. It doesn't touch the
// machine's own network and ends by itself.
package main
