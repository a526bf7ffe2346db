package main

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"pier/api/client"
)

// forcedDeparture completes the summary of a node's departure with --force.
const forcedDeparture = ", even if pushes then fail or layers are lost"

// isOn reports whether a boolean flag of the command is set.
func isOn(cmd *cobra.Command, flag string) bool { return cmd.Flag(flag).Value.String() == "true" }

// nodeRemoval describes `pier cluster remove`. Scripts need no --yes for a dead node, because the cluster refuses a
// removal that would lose anything. They also need none with --force, which has confirmed a removal since 0.1.0.
func (o *controlOptions) nodeRemoval(cmd *cobra.Command, args []string) (effect, error) {
	status, err := callAPI(cmd, o, client.GetStatus, client.None{})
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
	if isOn(cmd, "force") {
		removal.summary += forcedDeparture
		removal.onlyAtTerminal = true
	}

	return removal, nil
}

// leaving describes `pier cluster leave`. Without --force it loses nothing, and `pier cluster rejoin` undoes it.
func leaving(cmd *cobra.Command, _ []string) (effect, error) {
	const summary = "this node would hand over its replicas, leave the cluster and stop"
	if !isOn(cmd, "force") {
		return effect{summary: summary}, nil
	}

	return effect{summary: summary + forcedDeparture, question: askToContinue}, nil
}

// joining describes `pier cluster join`. Without --discard, a node that has anything to lose refuses to join.
func (o *controlOptions) joining(cmd *cobra.Command, _ []string) (effect, error) {
	if !isOn(cmd, "discard") {
		return effect{summary: "this node would join the other cluster, unless it has images or users"}, nil
	}

	repos, err := o.repositories(cmd, "", false)
	if err != nil {
		return effect{}, err
	}

	var details []string
	for _, repo := range repos {
		details = append(details, repo.Name+" with "+counted(int(repo.Tags), "tag"))
	}

	return effect{
		details:  details,
		summary:  "this node would discard its users, its settings and " + counted(len(repos), "repository"),
		question: askToContinue,
	}, nil
}

const endOfOldSecret = "the old secret would expire within minutes: users would have to log in again, " +
	"and clients that trust only the old CA could no longer connect"

// secretRotation describes `pier cluster secret rotate`. A script that responds to a break-in with --grace 0 has asked
// for exactly this effect, and must not be held up.
func secretRotation(cmd *cobra.Command, _ []string) (effect, error) {
	request := client.RotateSecretRequest{Grace: cmd.Flag("grace").Value.String()}
	grace, err := request.GracePeriod()
	if err != nil {
		return effect{}, usageError("%w", err)
	}

	const summary = "all nodes would use a new secret, and existing invites would be revoked\n"
	if grace > 0 {
		return effect{summary: summary + "the old secret would stay valid for " + request.Grace}, nil
	}

	return effect{summary: summary + endOfOldSecret, question: askToContinue, onlyAtTerminal: true}, nil
}

func secretDropping(*cobra.Command, []string) (effect, error) {
	return effect{summary: endOfOldSecret, question: askToContinue}, nil
}

func rejoining(*cobra.Command, []string) (effect, error) {
	return effect{
		summary:  "This node would discard its tags, users and permissions, and get those of the cluster that it joins.",
		question: "Continue?",
	}, nil
}

// finalization describes `pier cluster finalize`. Scripts need no --yes, because the command only brings forward a step
// that the cluster would take by itself.
func (o *controlOptions) finalization(cmd *cobra.Command, _ []string) (effect, error) {
	status, err := callAPI(cmd, o, client.GetStatus, client.None{})
	if err != nil || status.Upgrade == nil {
		return effect{summary: "no upgrade is waiting to be finalized"}, err
	}

	return effect{
		summary:        "the previous version would no longer open the nodes' data, or restore new backups",
		question:       askToContinue,
		onlyAtTerminal: true,
	}, nil
}
