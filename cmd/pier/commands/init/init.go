// Package initcmd implements `pier init`, which sets up a machine as a node. Go can't import a package named init.
package initcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/config"
	"pier/cmd/pier/provision"
	"pier/internal/shell"
	"pier/internal/textfile"
)

const (
	defaultAdmin = "admin"
	// maxInitNodes keeps a typing mistake in --nodes from creating thousands of invites.
	maxInitNodes = 50
)

// initDefaults lists the settings that the help of `pier init` shows, each with the default to print.
var initDefaults = map[string]string{
	config.FileFlag: config.ServiceFile, "data-dir": provision.DataDir, "tls": provision.TLS,
	"listen": provision.Listen, "cluster-listen": provision.ClusterListen, "admin-user": defaultAdmin,
	"admin-password-file": "", "cluster-advertise": "", "hostnames": "", "name": "", "replicas": "", "zone": "",
	"virtual-ip": "", "serve-stale": "",
}

// initOptions holds the flags of `pier init` that aren't settings of the node.
type initOptions struct {
	cli.Output
	password cli.PasswordFlags
	invite   string
	nodes    int
	cache    bool
	noStart  bool
}

// New returns the `pier init` command.
func New() *cobra.Command {
	o := &initOptions{}

	cmd := &cobra.Command{
		Use:   "init",
		Short: "Set up this machine as a node with TLS, and start it",
		Long: "On the first machine, the command writes the configuration file, starts the systemd service, adds\n" +
			"an administrator, and prints an invite for each further machine. With --invite, it joins that\n" +
			"cluster instead, and copies the cluster's settings for TLS, host names and ports.\n\n" +
			"With --virtual-ip, the command configures keepalived to keep that address on a working node. Storage\n" +
			"nodes that join in the same subnet inherit the address. An existing keepalived.conf is never replaced.\n\n" +
			"A node that is cut off from its cluster refuses its clients. For a cache node at a remote site, add\n" +
			"--serve-stale if outdated tags and permissions are better than an outage there.\n\n" +
			"The flags and variables of `pier serve` work here too, and are saved in the file. Without systemd,\n" +
			"or with another --config, the command prints how to start the node.\n\n" +
			"Run the command again to continue after a failure. If you give it other settings, it restarts the\n" +
			"node. It never deletes data, and doesn't overwrite your edits to the file.",
		Example: "  sudo pier init --hostnames registry.lan --virtual-ip 10.0.0.100\n" +
			"  sudo pier init --invite pier1-…\n" +
			"  ssh root@node1 pier cluster invite | sudo pier init --invite - --cache --zone office",
		Args: cobra.NoArgs,
		RunE: o.run,
	}

	flags := cmd.Flags()
	config.AddFlags(flags)
	flags.VisitAll(func(flag *pflag.Flag) {
		value, isShown := initDefaults[flag.Name]
		flag.DefValue = value
		flag.Hidden = !isShown
		cli.AllowEmpty(flags, flag.Name) // An empty value turns a setting off.
	})
	cli.CompleteFlag(cmd, "tls", "auto", "acme")

	flags.StringVar(&o.invite, "invite", "", "token of the cluster to join, or - to read it from standard input")
	flags.IntVar(&o.nodes, "nodes", 3, "number of nodes that the cluster will have, including this one")
	flags.BoolVar(&o.cache, "cache", false, "join as a cache node; short for --capacity 0 --voter=false")
	flags.BoolVar(&o.noStart, "no-start", false, "prepare the node, but don't start it")
	o.password.Add(cmd)
	o.AddFlags(cmd)

	for _, name := range []string{"nodes", "admin-user", "admin-password-file", "password-stdin"} {
		cmd.MarkFlagsMutuallyExclusive("invite", name)
	}
	cmd.MarkFlagsMutuallyExclusive("admin-password-file", "password-stdin")
	cmd.MarkFlagsMutuallyExclusive("cache", "capacity")
	cmd.MarkFlagsMutuallyExclusive("cache", "voter")

	return cmd
}

func (o *initOptions) run(cmd *cobra.Command, _ []string) error {
	opts, err := o.parse()
	if err != nil {
		return err
	}

	opts.Service, err = provision.FindService(cmd.Context(), opts.File)
	if err != nil {
		return err
	}

	opts.Invite, err = cli.ReadInvite(cmd, o.invite)
	if err != nil && !errors.Is(err, textfile.ErrEmpty) {
		return err
	}
	// A script that failed to get an invite must not create a second registry.
	if cmd.Flags().Changed("invite") && opts.Invite == "" {
		return cli.UsageError("the invite is empty; create one with `pier cluster invite` on a node of the cluster")
	}

	result, err := provision.Run(cmd.Context(), opts)
	if errors.Is(err, provision.ErrSettings) {
		return cli.UsageError("%w", err)
	}
	if err != nil {
		return cli.OrInterrupted(cmd, err, "run the same command again to continue")
	}

	return o.Print(result, func(w io.Writer) { o.printResult(w, result) })
}

// parse converts the flags and the environment to options, except for the invite and the service.
func (o *initOptions) parse() (provision.Options, error) {
	if o.nodes < 1 || o.nodes > maxInitNodes {
		return provision.Options{}, cli.UsageError("--nodes: want 1 to %d", maxInitNodes)
	}
	if o.cache && o.invite == "" {
		return provision.Options{}, cli.UsageError("--cache needs --invite, because a cache node joins an existing cluster")
	}

	settings, err := config.GivenValues(o.Cmd.Flags(), os.Environ())
	if err != nil {
		return provision.Options{}, cli.UsageError("invalid settings:\n%w", err)
	}
	if o.cache {
		settings["capacity"] = "0"
		settings["voter"] = "false"
	}

	// The administrator is added once, so the node doesn't need these settings or the password file.
	admin := cmp.Or(settings["admin-user"], defaultAdmin)
	passwordFile := settings["admin-password-file"]
	delete(settings, "admin-user")
	delete(settings, "admin-password-file")

	chosenFile := o.Cmd.Flag(config.FileFlag).Value.String()
	file, err := filepath.Abs(cmp.Or(chosenFile, os.Getenv("PIER_CONFIG"), config.ServiceFile))
	if err != nil {
		return provision.Options{}, err
	}

	return provision.Options{
		File:     file,
		Settings: settings,
		Nodes:    o.nodes,
		Admin:    admin,
		Password: func() (string, error) { return o.readPassword(admin, passwordFile) },
		NoStart:  o.noStart,
		Progress: o.Cmd.ErrOrStderr(),
	}, nil
}

func (o *initOptions) readPassword(admin, file string) (string, error) {
	if file != "" {
		return cli.ReadSecret(o.Cmd, file)
	}

	if _, isTerminal := cli.Terminal(o.Cmd); isTerminal && !o.password.FromStdin {
		fmt.Fprintf(o.Cmd.ErrOrStderr(), "Choose a password for the registry's administrator, %s.\n", admin)
	}

	return o.password.ReadNew(o.Cmd)
}

func (o *initOptions) printResult(w io.Writer, result provision.Result) {
	if result.CertificateProblem != "" {
		fmt.Fprintf(w, "\nThe node has started, but clients can't use it yet: %s.\n"+
			"An ACME server may need a minute. Check the certificate with `sudo pier doctor`.\n", result.CertificateProblem)
	}

	switch {
	case result.StartCommand != "":
		reason := "No systemd service uses " + result.Config
		if o.noStart {
			reason = "The node is prepared"
		}
		fmt.Fprintf(w, "\n%s. Start the node with:\n\n  %s\n", reason, result.StartCommand)

		if o.invite == "" {
			fmt.Fprintln(w, "\nThen run this `pier init` command again, to add the administrator and print the invites.")
		}

	case o.invite != "":
		fmt.Fprintf(w, "\n%s has joined the cluster, which now has %s. Check it with `pier cluster status`.\n",
			result.Name, cli.Counted(result.Nodes, "node"))

	default:
		printStepsAfterInit(w, result)
	}

	if o.cache && !cli.IsOn(o.Cmd, "serve-stale") {
		fmt.Fprintln(w, "\nA cache node refuses its clients while it is cut off from the cluster. If this site prefers\n"+
			"outdated tags and permissions to an outage, run this command again with --serve-stale.")
	}
}

func printStepsAfterInit(w io.Writer, result provision.Result) {
	clientsHeading := "Once the certificate is valid, run this on each client:"
	if result.CertificateProblem == "" {
		clientsHeading = "On each client, run:"
		fmt.Fprintf(w, "\nThe registry is running at %s.\n", result.URL)
	}

	if len(result.Invites) > 0 {
		fmt.Fprintf(w, "\nInstall Pier on each further machine, and run one of these commands there.\n"+
			"Each invite works once, until %s. `pier cluster invite` prints another.\n",
			cli.FormatTime(result.Invites[0].Expires))
	}
	for _, invite := range result.Invites {
		fmt.Fprintf(w, "\n  sudo pier init --invite %s\n", invite.Token)
	}

	_, address, _ := strings.Cut(strings.TrimSuffix(result.URL, "/"), "://")
	fmt.Fprintf(w, "\n%s\n\n", clientsHeading)
	if result.CAFingerprint != "" {
		fmt.Fprintf(w, "  sudo pier setup %s --fingerprint %s\n", shell.Quote(address), result.CAFingerprint)
	}
	fmt.Fprintf(w, "  docker login %s\n", shell.Quote(strings.TrimSuffix(address, ":443")))
	fmt.Fprintf(w, "\nFor machines without pier, and for other clients, open %s/-/connect\n",
		strings.TrimSuffix(result.URL, "/"))

	fmt.Fprintf(w, "\nKeep a copy of %s in a safe place. Backups don't include it.\n", result.SecretFile)
}
