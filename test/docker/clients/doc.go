// Package clients tests common registry clients with a cluster of three Pier processes: each client pushes to one node
// and gets the same bytes from another. Package docker tests Docker with an open registry.
//
// TestSecure does the same with access control and HTTPS. It begins with "Secure it" of docs/install.md,
// typed as a person would. It runs in its own namespaces, with three machines and a client that has its own Docker
// engine and containerd. So `pier ca install` can write to /etc, and nothing is left behind. The test's log contains
// the clients' messages.
//
// TestMoveIn and TestAirGap follow their pages of the manual, with distribution, cosign, Helm and Skopeo.
//
// TestMirror has namespaces as TestSecure does. Docker, containerd and Podman pull from a real distribution through
// the cluster, with the files of `pier setup`.
//
// The tests have the build tag docker. They need root, skopeo, podman, containerd and iproute2 from the system, and the
// programs that .ci/clients installs. To find out whether a client or Pier is at fault, set PIER_TEST_REGISTRIES to the
// addresses of another registry (host:port, separated by commas). TestClients then uses that one.
package clients
