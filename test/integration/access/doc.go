// Package access tests access control on clusters of real nodes. It covers users, tokens, permissions, certificates and
// the cluster secret, including changes under load and while nodes are down or partitioned. It also searches logs,
// responses and files for leaked secrets, and lets an owner try to escape from a namespace. Start reading in
// rights_test.go.
package access
