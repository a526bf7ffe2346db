// Command large measures how the cost of Pier's operations grows with the size of the registry. It fills real nodes
// with tiny images, prints each row as it is measured, and ends with a table that compares the sizes and the builds.
//
//	make bench-large                                  # all parts, with 15,000 and 150,000 images
//	go run ./test/bench/large -sizes 300                    # a smoke test of this program
//	go run ./test/bench/large -old BINARY -keep DIR         # before and after; later runs reuse the filled directories
//	go run ./test/bench/large -sizes 150000 -parts load     # three nodes take pushes during maintenance
//	go run ./test/bench/large -sizes 1000000 -in-place -parts start,serve,collect
//
// Each part works on its own copy of the filled data directory, in which the blobs are hard links. With -in-place, the
// parts work on the original one after the other, and what they delete is gone, even from a directory of -keep.
//
// Memory is the peak of RssAnon, sampled every 20 ms. It leaves out the mapped state file, which the kernel can evict.
// Bytes read are those from the disk, and therefore 0 on tmpfs. A dash in the table stands for a part that failed, or
// for a command or metric that the build doesn't have. The program needs Linux.
//
// Start reading in parts.go, which defines what each row measures.
package main
