// Package disks tests nodes whose disks are really full, and commands that run as root. It mounts small file systems,
// so it has the build tag e2e and needs root on Linux. Run it with `make test-disks`, and start reading in
// disk_linux_test.go.
package disks
