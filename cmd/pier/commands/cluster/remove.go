package cluster

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newRemove(s *cli.Session) *cobra.Command {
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

	return s.AsksAbout(nodeRemoval, cmd)
}

// forcedDeparture completes the summary of a node's departure with --force.
const forcedDeparture = ", even if pushes then fail or layers are lost"

// nodeRemoval describes `pier cluster remove`. Scripts need no --yes for a dead node, because the cluster refuses a
// removal that would lose anything. They also need none with --force, which is a confirmation itself.
func nodeRemoval(s *cli.Session, args []string) (cli.Effect, error) {
	status, err := s.Call(client.GetStatus, client.None{})
	if err != nil {
		return cli.Effect{}, err
	}

	name := args[0]
	i := slices.IndexFunc(status.Nodes, func(n client.NodeStatus) bool { return n.Name == name || n.ID == name })
	if i < 0 {
		// The node's refusal explains an unknown name.
		return cli.Effect{Summary: "`pier cluster status` lists no node " + name}, nil
	}

	removal := cli.Effect{
		Summary:        fmt.Sprintf("%s would be removed from a cluster of %s", name, cli.Counted(len(status.Nodes), "node")),
		Question:       cli.AskToRemove,
		OnlyAtTerminal: true,
		Changes:        cli.Removes("node", name),
	}
	if status.Nodes[i].State == "alive" {
		removal.Question = name + " is alive; `pier cluster leave` on that node copies its data to the others first. " +
			"Remove it now?"
		removal.OnlyAtTerminal = false
	}
	if cli.IsOn(s.Cmd, "force") {
		removal.Summary += forcedDeparture
		removal.OnlyAtTerminal = true
	}

	return removal, nil
}
