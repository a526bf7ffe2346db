// Package kubernetes runs the Helm chart in a real Kubernetes cluster. Start reading in chart_test.go.
//
// The tests drain a machine, and leave a CA certificate in its /etc, so use a cluster that you can discard.
// They never use kubectl's current context. Name the cluster and two images that every machine has:
//
//	make test-kubernetes KUBE_CONTEXT=kind-pier KUBE_IMAGE=pier:new KUBE_OLD_IMAGE=pier:old
//
// KUBE_OLD_IMAGE is built from the commit in test/e2e/upgrade/previous. The script .ci/kind prepares all of this.
//
// The cluster needs a default storage class, and three schedulable machines whose NodePorts this host can reach. Their
// containerd must read /etc/containerd/certs.d. Each test works in a namespace of its own.
package kubernetes
