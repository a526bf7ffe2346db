package access

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newLimits(s *cli.Session) *cobra.Command {
	var change client.OwnerLimitsChange
	var public bool

	cmd := &cobra.Command{
		Use:   "limits",
		Short: "Show or change what the owners of namespaces may do",
		Long: "By default, owners can't make images public, and their webhooks and trust rules can't name any host.\n" +
			"Owners can see the limits, and administrators can change them.\n\n" +
			"The limits also apply to existing grants, trust rules and webhooks, which have no effect for as long\n" +
			"as they exceed the limits. Existing robots keep their expiry, and the command names those that outlive\n" +
			"--robot-lifetime.",
		Example: "  pier access limits\n  pier access limits --allow-host argocd.lan --allow-host '*.ci.lan:443'\n" +
			"  pier access limits --public=false",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			change.Public = cli.IfChanged(cmd, "public", public)

			changesHosts := len(change.AllowHosts)+len(change.RemoveHosts) > 0
			onlyShows := change.Public == nil && change.RobotLifetime == "" && !changesHosts
			if onlyShows {
				_, err := s.CallAndPrint(client.GetOwnerLimits, client.None{}, printOwnerLimits)
				return err
			}

			_, err := s.CallAndPrint(client.SetOwnerLimits, change, printOwnerLimits)
			return err
		},
	}

	flags := cmd.Flags()
	flags.BoolVar(&public, "public", false, "let owners grant pull to anonymous; --public=false forbids it")
	flags.StringArrayVar(&change.AllowHosts, "allow-host", nil,
		"HOST, HOST:PORT or *.DOMAIN that webhooks and trust rules may name; repeatable")
	flags.StringArrayVar(&change.RemoveHosts, "remove-host", nil, "entry to remove from the allowed hosts; repeatable")
	flags.StringVar(&change.RobotLifetime, "robot-lifetime", "",
		"longest lifetime that a namespace's robot can be given, such as 90d, or unlimited")

	return cmd
}

func printOwnerLimits(w io.Writer, limits client.OwnerLimits) {
	public := "not allowed"
	if limits.Public {
		public = "allowed"
	}

	fmt.Fprintf(w, "public images:\t%s\n", public)
	fmt.Fprintf(w, "allowed hosts:\t%s\n", cmp.Or(strings.Join(limits.Hosts, " "), "none"))
	fmt.Fprintf(w, "robot lifetime:\t%s\n", cmp.Or(limits.RobotLifetime, "unlimited"))
}
