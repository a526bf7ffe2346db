package main

import (
	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/access"
	"pier/cmd/pier/commands/apply"
	"pier/cmd/pier/commands/audit"
	"pier/cmd/pier/commands/auth"
	"pier/cmd/pier/commands/backup"
	"pier/cmd/pier/commands/cluster"
	"pier/cmd/pier/commands/dev"
	"pier/cmd/pier/commands/doctor"
	"pier/cmd/pier/commands/export"
	"pier/cmd/pier/commands/group"
	"pier/cmd/pier/commands/health"
	"pier/cmd/pier/commands/image"
	importcmd "pier/cmd/pier/commands/import"
	initcmd "pier/cmd/pier/commands/init"
	kubeletcredentials "pier/cmd/pier/commands/kubelet_credentials"
	"pier/cmd/pier/commands/namespace"
	"pier/cmd/pier/commands/policy"
	"pier/cmd/pier/commands/repo"
	"pier/cmd/pier/commands/robot"
	"pier/cmd/pier/commands/scan"
	"pier/cmd/pier/commands/serve"
	"pier/cmd/pier/commands/setup"
	"pier/cmd/pier/commands/status"
	"pier/cmd/pier/commands/storage"
	"pier/cmd/pier/commands/trash"
	"pier/cmd/pier/commands/upstream"
	"pier/cmd/pier/commands/user"
	versioncmd "pier/cmd/pier/commands/version"
	"pier/cmd/pier/commands/webhook"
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

	addGroup(root, "Get started:",
		dev.New(), initcmd.New(), serve.New(), setup.New(), auth.New())

	addGroup(root, "Manage images:",
		repo.New(), image.New(), trash.New(), policy.New(), scan.New(),
		upstream.New(), importcmd.New(), export.New(), webhook.New())

	addGroup(root, "Manage access:",
		user.New(), group.New(), robot.New(), namespace.New(), access.New(), audit.New())

	addGroup(root, "Operate the registry:",
		status.New(), doctor.New(), cluster.New(), storage.New(), backup.New(), apply.New())

	// Probes, kubelets and scripts run these commands. The manual describes them, but the first help page doesn't.
	for _, cmd := range []*cobra.Command{health.New(), kubeletcredentials.New(), versioncmd.New(root.Version)} {
		cmd.Hidden = true
		root.AddCommand(cmd)
	}

	cli.Group(root)
	cli.Finalize(root)

	return root
}

// addGroup adds commands to the root command, and lists them under a common title in the help.
func addGroup(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, c := range commands {
		c.GroupID = title
		root.AddCommand(c)
	}
}
