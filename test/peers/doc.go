// Command peers measures one node of Pier beside other registries, and prints a table with ratios.
//
//	make bench-peers                                 compares with distribution, and with zot and olareg if installed
//	make bench-fleet                                 lets up to 1,000 machines pull at once, also from distribution
//	make bench-cache                                 pulls through Pier and through distribution's proxy mode
//	make bench-import                                copies repositories with pier import and with skopeo sync
//	go run ./test/peers -quick -rounds 1             checks this program in seconds
//	go run ./test/peers -old PROGRAM                 compares bin/pier with an earlier build
//	go run ./test/peers -old PROGRAM -webhooks       does so with ten webhooks, and measures their delay
//	go run ./test/peers -old PROGRAM -nodes 3        does so with three nodes
//
// All servers run at the same time with their default settings, and do the same work in turn. Each has a journaled ext4
// file system of its own in a private mount namespace. The kernel removes it when the server ends, even if this program
// is killed. It needs Linux, root and e2fsprogs.
package main
