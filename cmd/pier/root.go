package main

import (
	"strings"

	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/access"
	"pier/cmd/pier/commands/cluster"
	"pier/cmd/pier/commands/events"
	"pier/cmd/pier/commands/images"
	"pier/cmd/pier/commands/mirror"
	"pier/cmd/pier/commands/security"
	"pier/cmd/pier/commands/server"
	"pier/cmd/pier/commands/setup"
)

// newRoot returns the pier command with all its subcommands. Its help must fit one screen, so a new command usually
// belongs below an existing noun.
func newRoot() *cobra.Command {
	root := &cobra.Command{
		Use:   "pier",
		Short: "A highly available container registry",
		Long: "To try it, run `pier dev`. The manual starts at docs/README.md in Pier's source. Each node describes\n" +
			"its admin API at /api/v1/openapi.json.",
		Version:       versionText(),
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.SetFlagErrorFunc(cli.FlagError)
	root.SetHelpFunc(cli.PrintHelp)
	root.SetVersionTemplate("pier {{.Version}}\n")

	// Cobra 1.10 would leave space for the longest name, even if that command is hidden.
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), ".NamePadding", "11"))

	addGroup(root, "Get started:",
		server.NewDev(), server.NewInit(), server.NewServe(), setup.NewSetup(), access.NewAuth())

	addGroup(root, "Manage images:",
		images.NewRepo(),
		cli.Group(images.NewImage(), security.NewVerify()),
		images.NewTrash(),
		cli.Group(images.NewPolicy(), security.NewSigner()),
		security.NewScan(),
		mirror.NewUpstream(), mirror.NewImport(), mirror.NewExport(),
		events.NewWebhook())

	addGroup(root, "Manage access:",
		access.NewUser(), access.NewGroup(), access.NewRobot(), access.NewNamespace(),
		cli.Group(access.NewAccess(), access.NewProvider()),
		events.NewAudit())

	addGroup(root, "Operate the registry:",
		cluster.NewStatus(), cluster.NewDoctor(),
		cli.Group(cluster.NewCluster(), setup.NewCA(), cluster.NewACME()),
		newStorage(),
		server.NewBackup(), server.NewApply())

	// Probes, kubelets and scripts run these commands. The manual describes them, but the first help page doesn't.
	for _, cmd := range []*cobra.Command{cluster.NewHealth(), setup.NewKubeletCredentials(), newVersion()} {
		cmd.Hidden = true
		root.AddCommand(cmd)
	}

	cli.Group(root)
	cli.Finalize(root)

	return root
}

func newStorage() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "storage",
		Short:   "Show and free disk space, check for damage, or keep layers in S3",
		Example: "  pier storage du\n  pier storage gc --now",
	}

	return cli.Group(cmd,
		images.NewDu(), images.NewGC(), images.NewWhy(), cluster.NewScrub(), cluster.NewFsck(), cluster.NewBucket())
}

// addGroup adds commands to the root command, and lists them under a common title in the help.
func addGroup(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, c := range commands {
		c.GroupID = title
		root.AddCommand(c)
	}
}
