package main

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newRemove(s *controlOptions) *cobra.Command {
	var force bool

	cmd := &cobra.Command{
		Use:   "remove NODE",
		Short: "Remove a dead node from the cluster",
		Long: "NODE is a node's name or ID. To remove a running node, use `pier cluster leave` on it instead.\n\n" +
			"The command is refused if it would stop pushes, or lose the last replica of a layer that an image needs.",
		Example: "  pier cluster remove node3",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return depart(s, client.RemoveNode, client.RemoveRequest{Node: args[0], Force: force}, "removed "+args[0])
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "remove the node even if pushes then fail or layers are lost")

	return s.asksAbout(nodeRemoval, cmd)
}

// forcedDeparture completes the summary of a node's departure with --force.
const forcedDeparture = ", even if pushes then fail or layers are lost"

// nodeRemoval describes `pier cluster remove`. Scripts need no --yes for a dead node, because the cluster refuses a
// removal that would lose anything. They also need none with --force, which has confirmed a removal since 0.1.0.
func nodeRemoval(s *controlOptions, args []string) (effect, error) {
	status, err := callAPI(s, client.GetStatus, client.None{})
	if err != nil {
		return effect{}, err
	}

	name := args[0]
	i := slices.IndexFunc(status.Nodes, func(n client.NodeStatus) bool { return n.Name == name || n.ID == name })
	if i < 0 {
		// The node's refusal explains an unknown name.
		return effect{summary: "`pier cluster status` lists no node " + name}, nil
	}

	removal := effect{
		summary:        fmt.Sprintf("%s would be removed from a cluster of %s", name, counted(len(status.Nodes), "node")),
		question:       askToRemove,
		onlyAtTerminal: true,
	}
	if status.Nodes[i].State == "alive" {
		removal.question = name + " is alive; `pier cluster leave` on that node copies its data to the others first. " +
			"Remove it now?"
		removal.onlyAtTerminal = false
	}
	if isOn(s.cmd, "force") {
		removal.summary += forcedDeparture
		removal.onlyAtTerminal = true
	}

	return removal, nil
}
