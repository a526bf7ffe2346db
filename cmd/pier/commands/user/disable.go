package user

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newDisable(s *cli.Session) *cobra.Command {
	return NewSetDisabled(s, "user", "disable", "Disable a user or robot, and log it out on all nodes")
}

// NewSetDisabled returns the disable or enable command for one kind of account, which is "user" or "robot".
func NewSetDisabled(s *cli.Session, kind, verb, short string) *cobra.Command {
	disabled := verb == "disable"
	exampleNames := map[string]string{"user": "alice", "robot": "ci"}

	return &cobra.Command{
		Use:     verb + " NAME",
		Short:   short,
		Example: "  pier " + kind + " " + verb + " " + exampleNames[kind],
		Args:    cobra.ExactArgs(1),
		RunE: s.RunAction(client.ChangePrincipal, func(args []string) (client.PrincipalChange, string) {
			return client.PrincipalChange{Name: args[0], Disabled: &disabled}, verb + "d " + args[0]
		}),
	}
}
