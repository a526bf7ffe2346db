// Package cluster implements `pier cluster`, which manages the nodes, their certificates and their upgrades.
package cluster

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// New returns the `pier cluster` command.
func New() *cobra.Command {
	s := &cli.Session{Completions: cli.Completions{"NODE": nodeNames}}

	return s.Group("cluster", "Add, drain and remove nodes; manage certificates and upgrades",
		"  pier cluster status\n  pier cluster remove node3 --data-dir /var/lib/pier",
		NewStatus(s), newInvite(s), newJoin(s), newRemove(s), newDrain(s), newUndrain(s), newSecret(s), newRecover(s),
		newRejoin(s), newLeave(s), newOKToStop(s), newSet(s), newTransfer(s), newCompact(s), newFinalize(s), newCA(),
		newACME(), newServeStale(s))
}

// nodeNames returns the names of the cluster's nodes as shell completions.
func nodeNames(s *cli.Session, _ string) (names []string) {
	status, _ := s.Call(client.GetStatus, client.None{})
	for _, n := range status.Nodes {
		names = append(names, n.Name)
	}

	return names
}
