package upstream

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

const upstreamAddHelp = "NAME is the registry's host, such as docker.io or old.lan:5000. If it includes a path,\n" +
	"as in hq.lan/team, only the repositories below that path are mirrored.\n\n" +
	"Pier acts as a pull-through cache: it fetches an image when a client first pulls it. A\n" +
	"repository such as docker.io/library/alpine has the same name in Pier, unless --as sets\n" +
	"another prefix. Mirrored repositories don't accept pushes, and repositories that were\n" +
	"pushed to Pier are never overwritten.\n\n" +
	"With --ahead, Pier also syncs whole repositories on a schedule. To migrate from a\n" +
	"registry, add it with --as / --allow '**' --ahead '**', and finish with `pier upstream rm`.\n\n" +
	"Pier mirrors only what the upstream shows to everyone, even with --user. Private\n" +
	"repositories need an --allow list that covers them, and --also-public adds the public\n" +
	"ones to that list. The password is stored unencrypted in the cluster's state, so use a\n" +
	"token that can only pull.\n\n" +
	dryRunHelp

func newAdd(s *cli.Session) *cobra.Command {
	flags := &upstreamFlags{}

	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Add a pull-through cache or a mirror of another registry",
		Long:  upstreamAddHelp,
		Example: "  pier upstream add docker.io --user acme --password-file hub.txt\n" +
			"  pier upstream add ghcr.io --user acme --password-file gh.txt --allow 'acme/**' --also-public\n" +
			"  pier upstream add quay.io --delay 3d\n" +
			"  pier upstream add docker.io --offline --as /\n" +
			"  pier upstream add old.lan:5000 --as / --allow '**' --ahead '**' --dry-run",
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return addUpstream(s, args[0], flags)
		},
	}
	flags.add(cmd)
	s.AsksFirst(cmd)
	cmd.Flags().Lookup("dry-run").Usage =
		"test the settings and show how much --ahead would sync, without changing anything"

	return cmd
}

func addUpstream(s *cli.Session, name string, flags *upstreamFlags) error {
	request, err := flags.request(s.Cmd, name)
	if err != nil {
		return err
	}

	if proceed, err := confirmReaders(s, request); !proceed {
		return err
	}

	if s.DryRun {
		return planUpstream(s, client.PlanRequest{UpstreamRequest: request, New: true})
	}

	change, err := s.CallAndPrint(client.AddUpstream, request, func(w io.Writer, c client.UpstreamChange) {
		if c.Failure != "" {
			fmt.Fprintf(w, "added %s, but nothing can be copied from it yet\n", c.Name)
			return
		}
		fmt.Fprintf(w, "added %s: %s\n", c.Name, upstreamEffect(s, c))
	})

	warnOfUpstream(s, change)
	return err
}

// upstreamEffect tells the user how clients can pull the images of a newly added upstream.
func upstreamEffect(s *cli.Session, c client.UpstreamChange) string {
	example := "NAME"
	if c.Name == "docker.io" {
		example = "library/alpine"
	}

	host := cmp.Or(s.Server, c.Registry)
	host = strings.TrimPrefix(host, "http://")
	host = strings.TrimPrefix(host, "https://")
	host = strings.TrimSuffix(host, "/")
	localName := host + "/" + strings.TrimLeft(c.Settings["as"]+"/"+example, "/")

	switch {
	case c.Settings["offline"] != "":
		return fmt.Sprintf("clients that use this mirror get %s/%s from %s; push or import it there",
			c.Name, example, localName)
	case c.Settings["ahead"] != "":
		return "its images can be pulled here from now on, and are being copied. Push there until you remove it."
	}

	return fmt.Sprintf("%s/%s is now also %s", c.Name, example, localName)
}
