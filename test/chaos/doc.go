// Command chaos runs a cluster of real Pier processes under load, injects faults, and checks that no acknowledged push
// is lost. Each node has its own network namespace and its own ext4 disk, which can suffer a power cut. Clients also
// pull through an unreliable upstream registry, and a webhook must be notified of every change.
//
//	go run ./test/chaos -minutes 10               # random faults
//	go run ./test/chaos -faults "power cut,wipe"  # only the faults whose names contain one of these strings
//	go run ./test/chaos -zones -minutes 10        # seven nodes in zones, with additional faults
//	go run ./test/chaos -case outdated-disk       # one scripted scenario; -case all runs every one
//	go run ./test/chaos -gray                     # a table of request times while one node is sick
//	go run ./test/chaos -failover                 # real clients while a node or a link fails; see failover.go
//	go run ./test/chaos -idle                     # what idle nodes write and send; see idle.go
//	go run ./test/chaos -retries                  # which requests real clients repeat; see retries.go
//	go run ./test/chaos -without fsync            # a build without fsync, in which the test must find lost pushes
//
// During some pauses and cuts, clients abandon changes of tags and grants, repeat them elsewhere, and make newer ones.
// A build made with `-without confirmation` lets the abandoned changes undo the newer ones, and must fail.
//
// No node may serve an old tag, whatever its headers say. During some cuts, pauses and full disks, a command removes a
// robot or a grant, or purges an image, and no node may serve that access once the command has returned. Builds made
// with `-without refusals`, `-without leases` and `-without waiting` must fail.
//
// With -zones, six nodes run in three zones with --replicas 3, and the seventh is a cache node that must never vote.
// Additional faults destroy a zone together with its disks, or kill a node in the middle of a large upload. While a
// zone is gone, the other nodes must serve the acknowledged images and accept pushes. At the end, each blob must have
// exactly one replica in each zone, and no partial copy of an upload may remain. A build made with `-without zones`
// must fail these checks, and also the lost-zone scenario.
//
// With -failover, BuildKit, containerd, Docker, Podman and crane each push and pull an image with six layers through
// the manual's HAProxy, over throttled links. At a random moment while all ten transfers are under way, the leader or a
// follower fails. Then crane keeps pushing while a link is broken or a port is blocked, behind HAProxy and behind
// nginx. It also pushes and pulls while a node has one of the other faults of -gray, and pulls while two nodes crash.
// Finally, each node is restarted in turn behind both proxies, during transfers of 20 and of 90 seconds.
//
// No command is repeated. The run fails if a transfer fails, or if a fault adds more than 5 seconds for a broken link
// or 35 seconds otherwise, apart from the time for resent bytes. The exception is a client that loses its connection
// to a dead node and never asks again, which is only reported. HAProxy and skopeo are taken from PATH. HAProxy 2.6
// notices a hung download late, so only version 3 meets the limit for that fault. These commands run a selection:
//
//	make bench-failover ARGS='-programs buildkit,crane -faults "leader hangs" -keep'
//	make bench-failover ARGS='-faults links/nginx -pier bin/pier'
//	make bench-failover ARGS='-faults restarts -programs containerd,skopeo'
//
// The exit code is 1 if Pier broke a promise, and 2 if the cluster couldn't be set up. The program needs Linux, root,
// iproute2, nftables, util-linux and e2fsprogs, and about 1.5 GB of memory for each node's disk. It doesn't touch the
// machine's own network, and exits by itself.
//
// Start reading at workload.chaos in faults.go. The clients are in workload.go, the checks in check.go, and the
// scripted scenarios in scenarios.go.
package main
