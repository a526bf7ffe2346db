// Package s3 tests backups against a real Ceph gateway, which it starts on the loopback interface with its objects in
// memory. Run the tests with `make test-s3`.
//
// The tests have the build tag e2e, so that `go test ./...` needs nothing but Go. They fail unless Debian's packages
// ceph-mon, ceph-osd and radosgw are installed, and never use a Ceph cluster that is already running.
package s3
