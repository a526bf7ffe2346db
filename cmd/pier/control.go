package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/internal/disk"
)

// controlOptions holds the flags and credentials that are common to all commands that talk to a node.
type controlOptions struct {
	output
	confirmation
	// completions has the placeholders that mean something special in this group of commands. It may be nil.
	completions Completions
	// dataDir is the data directory of a local node. The command connects to the Unix socket in that directory.
	dataDir string
	// server is the URL of a node to reach over the network. If it is empty, the command uses dataDir.
	server string
	// logins holds the credentials that `pier login` has saved. They are loaded only if server is set.
	logins logins
	// token is the value of PIER_TOKEN, which takes precedence over the saved credentials.
	token string
	// warn prints a warning on standard error, unless the same warning was printed before.
	warn func(text string)
}

// addFlags gives a command and its subcommands the shared flags and shell completion.
func (s *controlOptions) addFlags(cmd *cobra.Command) {
	s.output.addFlags(cmd)
	addDataDir(cmd, &s.dataDir, "data directory of the node to talk to")
	cmd.PersistentFlags().StringVar(&s.server, "server", os.Getenv("PIER_SERVER"),
		"host or URL of a node to talk to, instead of --data-dir (PIER_SERVER; default: the last login)")

	cmd.PersistentPreRunE = s.prepare
	s.addCompletion(cmd)
}

// prepare validates the shared flags and normalizes the arguments before a command runs.
func (s *controlOptions) prepare(cmd *cobra.Command, args []string) error {
	s.cmd = cmd
	s.warn = printWarnings(cmd.ErrOrStderr())

	if err := s.checkFormat(); err != nil {
		return err
	}
	if err := s.chooseNode(); err != nil {
		return err
	}

	return s.removeHosts(args)
}

// chooseNode decides which node a command talks to. If that node is reached over the network, chooseNode also loads the
// saved credentials.
func (s *controlOptions) chooseNode() error {
	s.token = strings.TrimSpace(os.Getenv("PIER_TOKEN"))

	switch {
	case s.cmd.Flags().Changed("data-dir"):
		if s.cmd.Flags().Changed("server") && s.server != "" {
			return usageError("use either --server or --data-dir")
		}
		s.server = "" // The --data-dir flag overrides PIER_SERVER.

	case s.server == "" && s.usesLastLogin():
		s.server = lastServer()

		// PIER_TOKEN may be meant for another registry, so it is sent only to a server that the user has named.
		if s.server != "" && s.token != "" {
			return usageError("PIER_TOKEN is set; add --server or set PIER_SERVER to choose which server gets the token")
		}
	}

	s.server = strings.TrimRight(s.server, "/")
	if s.server == "" {
		s.dataDir = resolveDataDir(s.cmd, s.dataDir)
		return nil
	}

	return s.prepareServer()
}

// prepareServer loads the saved credentials and completes the server's URL. It rejects a malformed URL, and one that
// would expose PIER_TOKEN on the network.
func (s *controlOptions) prepareServer() error {
	if !config.IsOrigin(s.server) && !config.IsOrigin("http://"+s.server) {
		return usageError("HOST, --server or PIER_SERVER: want a URL without a path or credentials, such as " +
			"https://registry.lan:5000")
	}

	if err := s.loadLogins(); err != nil {
		return err
	}

	s.server = s.serverURL()
	if s.token != "" && !isPrivate(s.server) {
		return usageError("PIER_TOKEN would be sent unencrypted to %s: use an https:// URL, "+
			"or unset it and run `pier login --insecure-http`", s.server)
	}

	return nil
}

func (s *controlOptions) loadLogins() error {
	// A CI job may have no home directory. That is fine as long as it authenticates with PIER_TOKEN.
	if _, err := loginsPath(); err != nil && s.token != "" {
		s.logins = logins{}
		return nil
	}

	saved, err := readLogins()
	if err != nil {
		return err
	}

	s.logins = saved
	return nil
}

func addDataDir(cmd *cobra.Command, dir *string, usage string) {
	defaultDir := config.FromEnvironment(os.Environ()).DataDir
	cmd.PersistentFlags().StringVar(dir, "data-dir", defaultDir, usage+" (PIER_DATA_DIR)")
}

// resolveDataDir returns dir if the user chose it with --data-dir, or if it contains a node's data. Otherwise it
// prefers the data directory of the Pier service that is installed on this machine, if there is one.
func resolveDataDir(cmd *cobra.Command, dir string) string {
	if cmd.Flags().Changed("data-dir") || disk.DataMark.IsIn(dir) {
		return dir
	}

	return cmp.Or(config.ServiceDataDir(config.ServiceFile, os.Environ()), dir)
}

// requireServer returns a usage error if no server is selected. Commands that manage saved credentials need a server.
func (s *controlOptions) requireServer() error {
	if s.server == "" {
		return usageError("no registry is selected; log in to one, as in `pier login registry.lan:5000`")
	}
	return nil
}

// client returns an admin API client for the node that chooseNode has selected.
func (s *controlOptions) client() *client.Client {
	login := s.logins[s.server]
	if s.token != "" {
		login = client.Login{Robot: client.AnyAccount, Token: s.token, CA: login.CA}
	}
	login.CA += "\n" + installedCA(s.server)

	return client.New(client.Options{
		Socket:      datadir.Socket(s.dataDir),
		Server:      s.server,
		Login:       login,
		Warn:        s.warn,
		ReadTimeout: readTimeout,
	})
}

// runFunc is the type of a command's RunE function.
type runFunc = func(_ *cobra.Command, args []string) error

// runs returns the RunE function of a command that is implemented by a function of the session.
func (s *controlOptions) runs(run func(s *controlOptions, args []string) error) runFunc {
	return func(_ *cobra.Command, args []string) error { return run(s, args) }
}

// readTimeout limits read-only API calls. Other calls have no timeout, because they can take very long: for example, a
// node that leaves the cluster first copies its blobs to the other nodes.
const readTimeout = 30 * time.Second

// callAPI makes an admin API call on the selected node, and returns the response without printing it.
func callAPI[In, Out any](s *controlOptions, call client.Call[In, Out], request In) (Out, error) {
	response, err := call.Do(s.Context(), s.client(), request)
	nameFlag(s.cmd, err)
	return response, err
}

// settingFlags maps the name of a setting in the admin API to the name of its flag, where the two differ.
var settingFlags = map[string]string{"types": "type", "headers": "header-file"}

// nameFlag rewrites a node's error about a setting, so that it begins with the flag that the user has typed.
func nameFlag(cmd *cobra.Command, err error) {
	refusal, ok := errors.AsType[*client.Error](err)
	if !ok {
		return
	}

	if flag := cmd.Flags().Lookup(cmp.Or(settingFlags[refusal.Setting], refusal.Setting)); flag != nil {
		refusal.Message = "--" + flag.Name + strings.TrimPrefix(refusal.Message, refusal.Setting)
	}
}

// callAndPrint makes an admin API call, prints the response, and returns it. The response is printed as JSON with -o
// json, and by printText otherwise.
func callAndPrint[In, Out any](
	s *controlOptions, call client.Call[In, Out], request In, printText func(io.Writer, Out),
) (Out, error) {
	response, err := callAPI(s, call, request)
	if err != nil {
		return response, err
	}

	return response, s.print(response, func(w io.Writer) { printText(w, response) })
}

// printLine returns a printer for callAndPrint that prints a fixed line. It suits calls that have an empty response.
func printLine(line string) func(io.Writer, client.None) {
	return func(w io.Writer, _ client.None) { fmt.Fprintln(w, line) }
}

// runAction returns the RunE function of a command that makes a single change. prepare turns the command's arguments
// into the request, and into the line to print on success.
func runAction[In any](
	s *controlOptions, call client.Call[In, client.None], prepare func(args []string) (request In, outcome string),
) runFunc {
	return func(_ *cobra.Command, args []string) error {
		request, outcome := prepare(args)
		_, err := callAndPrint(s, call, request, printLine(outcome))
		return err
	}
}

// runQuery returns the RunE function of a command that makes a single call without parameters, and prints the response.
func runQuery[Out any](s *controlOptions, call client.Call[client.None, Out], printText func(io.Writer, Out)) runFunc {
	return func(*cobra.Command, []string) error {
		_, err := callAndPrint(s, call, client.None{}, printText)
		return err
	}
}

// group returns a parent command whose subcommands all share the session.
func (s *controlOptions) group(use, short, example string, commands ...*cobra.Command) *cobra.Command {
	cmd := group(&cobra.Command{Use: use, Short: short, Example: example}, commands...)
	s.addFlags(cmd)
	return cmd
}
