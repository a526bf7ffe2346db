package cli

import (
	"cmp"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/internal/disk"
	"pier/internal/textfile"
)

// Session holds what all commands that talk to a node have in common: the running command, the shared flags and the
// credentials. Create one for each group of commands, and attach it with AddFlags or Group. Its fields are filled in
// before a command runs.
type Session struct {
	Output
	confirmation
	// Completions has the placeholders that mean something special in this group of commands. It may be nil.
	Completions Completions
	// DataDir is the data directory of a local node. The command connects to the Unix socket in that directory.
	DataDir string
	// Server is the URL of a node to reach over the network. If it is empty, the command uses DataDir.
	Server string
	// Logins holds the credentials that `pier auth login` has saved. They are loaded only if server is set.
	Logins Logins
	// token is the value of PIER_TOKEN, which takes precedence over the saved credentials.
	token string
	// isLastLogin is true if the user has named no node, and Server is that of the most recent login.
	isLastLogin bool
	// isClient is true if the command must reach the registry as Docker would. See PrepareAsClient.
	isClient bool
	// checkedHosts records which of the hosts in the names of images are this registry's.
	checkedHosts map[string]bool
	// stale holds the latest argument of NoteStale, as a string.
	stale atomic.Value
	// revocationPending is true while the command has taken access away, and hasn't waited for all nodes yet.
	revocationPending atomic.Bool
	// Warn prints a warning on standard error, unless the same warning was printed before.
	Warn func(text string)
}

// AddFlags gives a command and its subcommands the shared flags and shell completion.
func (s *Session) AddFlags(cmd *cobra.Command) {
	s.Output.AddFlags(cmd)
	AddDataDir(cmd, &s.DataDir, "data directory of the node to talk to")
	cmd.PersistentFlags().StringVar(&s.Server, "server", textfile.Trim(os.Getenv("PIER_SERVER")),
		"host or URL of a node to talk to, instead of --data-dir (PIER_SERVER; default: the last login)")
	AllowEmpty(cmd.PersistentFlags(), "server") // An empty server overrides PIER_SERVER and the last login.

	cmd.PersistentPreRunE = s.prepare
	s.addCompletion(cmd)
}

// prepare validates the shared flags and normalizes the arguments before a command runs.
func (s *Session) prepare(cmd *cobra.Command, args []string) error {
	s.Cmd = cmd
	s.Warn = printWarnings(cmd.ErrOrStderr())
	s.checkedHosts = make(map[string]bool)

	if err := s.checkFormat(); err != nil {
		return err
	}
	if err := s.chooseNode(); err != nil {
		return err
	}

	cmd.RunE = s.awaitRevocations(s.doubtStaleMisses(cmd.RunE))
	if s.isLastLogin {
		cmd.RunE = s.explainLastLogin(cmd.RunE)
	}

	return s.removeHosts(args)
}

// OfflineCommands lists the commands that change the files of a stopped node, and therefore talk to no server.
var OfflineCommands = []string{"pier cluster recover", "pier cluster rejoin"}

// chooseNode decides which node a command talks to. If that node is reached over the network, chooseNode also loads the
// saved credentials.
func (s *Session) chooseNode() error {
	s.token = textfile.Trim(os.Getenv("PIER_TOKEN"))
	s.DataDir = configuredDataDir(s.Cmd, s.DataDir)

	switch {
	case s.Cmd.Flags().Changed("data-dir"):
		if s.Cmd.Flags().Changed("server") && s.Server != "" {
			return UsageError("use either --server or --data-dir")
		}
		s.Server = "" // The --data-dir flag overrides PIER_SERVER.

	case slices.Contains(OfflineCommands, s.Cmd.CommandPath()):
		if s.Cmd.Flags().Changed("server") && s.Server != "" {
			return UsageError("this command changes the files of a stopped node; run it on that machine, without --server")
		}
		s.Server = ""

	case s.Server == "" && s.usesLastLogin():
		s.Server = lastServer()
		s.isLastLogin = s.Server != ""

		// PIER_TOKEN may be meant for another registry, so it is sent only to a server that the user has named.
		if s.isLastLogin && s.token != "" {
			return UsageError("PIER_TOKEN is set; add --server or set PIER_SERVER to choose which server gets the token")
		}
	}

	s.Server = strings.TrimRight(s.Server, "/")
	if s.Server == "" {
		s.DataDir = ResolveDataDir(s.Cmd, s.DataDir)
		return nil
	}

	return s.prepareServer()
}

// prepareServer loads the saved credentials and completes the server's URL. It rejects a malformed URL, and one that
// would expose PIER_TOKEN on the network.
func (s *Session) prepareServer() error {
	if !config.IsOrigin(s.Server) && !config.IsOrigin("http://"+s.Server) {
		return UsageError("HOST, --server or PIER_SERVER: want a URL without a path or credentials, such as " +
			"https://registry.lan:5000")
	}

	if err := s.loadLogins(); err != nil {
		return err
	}

	s.Server = s.serverURL()
	if s.token != "" && !IsPrivate(s.Server) {
		return UsageError("PIER_TOKEN would be sent unencrypted to %s: use an https:// URL, "+
			"or unset it and run `pier auth login --insecure-http`", s.Server)
	}

	return nil
}

func (s *Session) loadLogins() error {
	// A CI job may have no home directory. That is fine as long as it authenticates with PIER_TOKEN.
	if _, err := loginsPath(); err != nil && s.token != "" {
		s.Logins = Logins{}
		return nil
	}

	saved, err := readLogins()
	if err != nil {
		return err
	}

	s.Logins = saved
	return nil
}

// AddDataDir gives --data-dir to a command and its subcommands. Pass the flag's value through ResolveDataDir.
func AddDataDir(cmd *cobra.Command, dir *string, usage string) {
	cmd.PersistentFlags().StringVar(dir, "data-dir", config.Default().DataDir, usage+" (PIER_DATA_DIR)")
}

// configuredDataDir returns dir if the user chose it with --data-dir, and otherwise the directory that the environment
// specifies. Only the running command asks, because loading the settings for every command would delay the start.
func configuredDataDir(cmd *cobra.Command, dir string) string {
	if cmd.Flags().Changed("data-dir") {
		return dir
	}

	return config.FromEnvironment(os.Environ()).DataDir
}

// ResolveDataDir returns the configured data directory if the user chose it with --data-dir, or if it contains a node's
// data. Otherwise it prefers the data directory of the Pier service that is installed on this machine, if there is one.
func ResolveDataDir(cmd *cobra.Command, dir string) string {
	dir = configuredDataDir(cmd, dir)
	if cmd.Flags().Changed("data-dir") || disk.DataMark.IsIn(dir) {
		return dir
	}

	return cmp.Or(config.ServiceDataDir(config.ServiceFile, os.Environ()), dir)
}

// RequireServer returns a usage error if no server is selected. Commands that manage saved credentials need a server.
func (s *Session) RequireServer() error {
	if s.Server == "" {
		return UsageError("no registry is selected; log in to one, as in `pier auth login registry.lan:5000`")
	}
	return nil
}

// Client returns an admin API client for the node that chooseNode has selected. Its reads give up after readTimeout.
// Prefer Call, unless the client is passed on or polls the node.
func (s *Session) Client() *client.Client {
	login := s.login()
	login.CA += "\n" + InstalledCA(s.Server)

	return client.New(client.Options{
		Socket:      datadir.Socket(s.DataDir),
		Server:      s.Server,
		Login:       login,
		Warn:        s.Warn,
		NoteStale:   s.NoteStale,
		ReadTimeout: readTimeout,

		NoteRevocation: s.revocationPending.Store,
	})
}

// login returns the credentials for the selected server. PIER_TOKEN takes precedence over a saved login.
func (s *Session) login() client.Login {
	login := s.Logins[s.Server]
	if s.token != "" {
		return client.Login{Robot: client.AnyAccount, Token: s.token, CA: login.CA}
	}
	return login
}

// Group returns a parent command whose subcommands all share the session.
func (s *Session) Group(use, short, example string, commands ...*cobra.Command) *cobra.Command {
	cmd := Group(&cobra.Command{Use: use, Short: short, Example: example}, commands...)
	s.AddFlags(cmd)
	return cmd
}
