package upstream

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newSet(s *cli.Session) *cobra.Command {
	flags := &upstreamFlags{}

	cmd := &cobra.Command{
		Use:   "set NAME",
		Short: "Change the settings of an upstream",
		Long: "Settings that you leave out keep their values. An empty value, as in --delay '', restores the\n" +
			"default. You can't change --as, because the prefix is part of the names of the mirrored\n" +
			"repositories.\n\n" + dryRunHelp,
		Example: "  pier upstream set docker.io --limit 500GiB\n  pier upstream set docker.io --password-file hub.txt",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return setUpstream(s, args[0], flags)
		},
	}
	flags.add(cmd)
	cli.AllowEmpty(cmd.Flags(), client.UpstreamSettingNames...)

	return s.AsksFirst(cmd)
}

func setUpstream(s *cli.Session, name string, flags *upstreamFlags) error {
	request, err := flags.request(s.Cmd, name)
	if err != nil {
		return err
	}
	if len(request.Settings) == 0 && request.Password == "" {
		return cli.UsageError("name a setting to change%s", cli.SeeHelp)
	}

	if proceed, err := confirmReaders(s, request); !proceed {
		return err
	}

	if s.DryRun {
		return planUpstream(s, client.PlanRequest{UpstreamRequest: request})
	}

	lookUp := func() (cli.Effect, error) { return upstreamChange(s, request) }
	if proceed, err := s.LookUpAndConfirm(lookUp); !proceed {
		return err
	}

	change, err := s.CallAndPrint(client.SetUpstream, request, func(w io.Writer, c client.UpstreamChange) {
		fmt.Fprintf(w, "changed %s\n", c.Name)
		printUpstreamSettings(w, c.Settings)
	})

	warnOfUpstream(s, change)
	return err
}

// upstreamChange describes `pier upstream set`, which blocks the mirrored repositories that a new allow list excludes.
func upstreamChange(s *cli.Session, request client.UpstreamRequest) (cli.Effect, error) {
	blocked, err := request.NewlyExcluded(func(plan client.PlanRequest) (client.UpstreamChange, error) {
		return s.Call(client.PlanUpstream, plan)
	})
	if err != nil || len(blocked) == 0 {
		return cli.Effect{}, err
	}

	return cli.Effect{
		Summary:  "the allow list would block pulls from mirrored repositories such as " + strings.Join(blocked, ", "),
		Question: "Block them?",
	}, nil
}
