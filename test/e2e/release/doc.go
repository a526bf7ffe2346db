// Package release tests the archives, packages and container image that `make release` has written to dist/ for the
// chart's version. Run it with `make test-release`, and start reading in release_test.go.
//
// The tests have the build tag e2e. They need Linux on amd64, Docker with debian:bookworm-slim, skopeo, lintian,
// rpm and qemu-user-static. They install nothing on the host, and don't run systemd.
package release
