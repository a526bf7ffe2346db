// Package clients tests common registry clients against a cluster of three Pier processes. Start reading at
// TestClients, in which each client pushes to one node and must get the same bytes back
// from another. The parent package covers Docker with a registry that requires no authentication.
//
// TestClientsPushAndPullWithTLSAndLogin repeats this with access control and HTTPS. It first adds users and connects a
// client, as described in docs/guides/install.md and docs/guides/access.md. It uses its own namespaces to simulate
// three servers and a client machine with its own Docker engine and containerd, so `pier setup` can write to /etc
// without leaving anything behind. It also covers BuildKit and containerd 2. The clients' output is in the test's log.
//
// TestVirtualIPFailsOver sets up the nodes with `pier init --virtual-ip`, runs keepalived, and makes the node behind
// the address hang, fill up or lose its cluster port. TestRegistryHostNameStillWorksAfterNodeLoss compares the other
// ways to reach all nodes by one name.
//
// TestMigrationFromDistributionPreservesImages and TestBundlesCrossAnAirGap follow the manual's guides to migration and
// to air-gapped sites, with distribution, cosign, Helm and Skopeo.
//
// TestPullThroughCacheServesRealClients tests the pull-through cache, in namespaces like those of
// TestClientsPushAndPullWithTLSAndLogin. Docker, containerd and Podman use the configuration files from `pier setup` to
// pull from a real distribution registry through the cluster. TestClientsShareCachedImagesDuringAnOutage adds BuildKit
// and containerd 2.
//
// The tests have the build tag e2e. They need root, the system's skopeo, podman, containerd, iproute2 and sqlite3, and
// the programs that `make clients large-clients tool-grype` installs. To find out whether a client or Pier is at fault,
// run TestClients against another registry by setting PIER_TEST_REGISTRIES to its addresses
// (host:port, separated by commas).
package clients
