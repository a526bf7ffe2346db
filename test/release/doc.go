// Package release tests the files that `make release VERSION=v0.1.0` has written into dist/. Run it with
// `make test-release`.
//
// The tests are behind the build tag release. They need Linux on amd64, Docker with debian:bookworm-slim, skopeo,
// lintian, rpm and qemu-user-static. They install nothing on this machine, and they don't run systemd.
package release
