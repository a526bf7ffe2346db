// Package docker tests Pier with a real Docker engine. It covers `pier dev` and the commands that it prints, a
// registry in a single container, and this repository's docker-compose.yml with both major versions of Compose. The
// Compose tests start nodes in any order, with and without an existing image, kill and restart them, and change their
// addresses. closed_test.go checks that each way of installing Pier refuses strangers, and in_use_test.go that the
// manual's report protects running containers. Start reading in single_test.go.
// The subpackage clients tests other registry clients.
//
// The tests have the build tag e2e, so that `go test ./...` needs nothing but Go. They need:
//   - the images pier (from `make image`), golang:1.27 and debian:bookworm-slim,
//   - the ports 5001 to 5003 of 127.0.0.1,
//   - root, to kill the processes of containers,
//   - the programs that `make clients` installs.
//
// The name of every container, network, volume and image that the tests create begins with "piertest", or with
// $PIER_TEST_PROJECT if that is set. The tests remove all of them afterwards.
package docker
