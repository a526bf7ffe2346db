package main

import (
	"cmp"
	"context"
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

// controlOptions are the flags of commands that talk to a node.
type controlOptions struct {
	output
	dataDir string
	server  string
	logins  logins // only with server
	token   string // from PIER_TOKEN; it replaces the saved login
	warn    func(text string)
}

func (o *controlOptions) addFlags(cmd *cobra.Command) {
	o.output.addFlags(cmd)
	addDataDir(cmd, &o.dataDir, "data directory of the node to talk to")
	cmd.PersistentFlags().StringVar(&o.server, "server", os.Getenv("PIER_SERVER"),
		"URL of a node to talk to over the network, instead of --data-dir (PIER_SERVER; default: the last login)")
	cmd.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		o.warn = printWarnings(cmd.ErrOrStderr())
		if err := o.checkFormat(); err != nil {
			return err
		}
		if err := o.chooseNode(cmd); err != nil {
			return err
		}
		return o.removeHosts(cmd, args)
	}
	o.addCompletion(cmd)
}

// chooseNode decides which node a command talks to, and reads the logins if that is a server.
func (o *controlOptions) chooseNode(cmd *cobra.Command) (err error) {
	o.token = strings.TrimSpace(os.Getenv("PIER_TOKEN"))
	if cmd.Flags().Changed("data-dir") {
		if cmd.Flags().Changed("server") && o.server != "" {
			return usageError("use either --server or --data-dir")
		}
		o.server = "" // the flag overrides PIER_SERVER
	} else if o.server == "" && o.usesLastLogin(cmd) {
		if o.server = lastServer(); o.server != "" && o.token != "" { // the token may be for another server
			return usageError("PIER_TOKEN is set; add --server or set PIER_SERVER, to say which server gets the token")
		}
	}
	if o.server = strings.TrimRight(o.server, "/"); o.server == "" {
		o.dataDir = resolveDataDir(cmd, o.dataDir)
		return nil
	}
	if !config.IsOrigin(o.server) && !config.IsOrigin("http://"+o.server) {
		return usageError("--server or PIER_SERVER: want a URL without a path or a login, such as " +
			"https://registry.lan:5000")
	}
	if o.token != "" && !isPrivate(o.server) && !isLoopback(o.server) {
		return usageError("PIER_TOKEN would be sent unencrypted to %s: use an https:// URL, "+
			"or unset it and run `pier login --insecure-http`", o.server)
	}
	if _, noHome := loginsPath(); noHome != nil && o.token != "" { // a CI job may have no home directory
		o.logins = logins{}
		return nil
	}
	o.logins, err = readLogins()
	return err
}

func addDataDir(cmd *cobra.Command, dir *string, usage string) {
	cmd.PersistentFlags().StringVar(dir, "data-dir", config.FromEnvironment(os.Environ()).DataDir,
		usage+" (PIER_DATA_DIR)")
}

// resolveDataDir returns the data directory of this machine's service if the user has named none, and dir has no node.
func resolveDataDir(cmd *cobra.Command, dir string) string {
	if cmd.Flags().Changed("data-dir") || disk.DataMark.IsIn(dir) {
		return dir
	}
	return cmp.Or(config.ServiceDataDir(config.ServiceFile, os.Environ()), dir)
}

// requireServer returns an error if there is no --server, which commands that manage logins need.
func (o *controlOptions) requireServer() error {
	if o.server == "" {
		return usageError("add --server with the URL of a node, such as --server https://registry.lan:5000")
	}
	return nil
}

func (o *controlOptions) client() *client.Client {
	login := o.logins[o.server]
	if o.token != "" {
		login = client.Login{Robot: client.AnyAccount, Token: o.token, CA: login.CA}
	}
	login.CA += "\n" + installedCA(o.server)
	return client.New(client.Options{Socket: datadir.Socket(o.dataDir), Server: o.server, Login: login, Warn: o.warn})
}

// group returns a command that only has subcommands, which share the flags.
func (o *controlOptions) group(use, short, example string, commands ...*cobra.Command) *cobra.Command {
	cmd := group(&cobra.Command{Use: use, Short: short, Example: example}, commands...)
	o.addFlags(cmd)
	return cmd
}

type runFunc = func(cmd *cobra.Command, args []string) error

// readTimeout limits calls that change nothing. Calls that change something may take long: a node that leaves the
// cluster first copies its blobs.
const readTimeout = 30 * time.Second

func callAPI[In, Out any](cmd *cobra.Command, o *controlOptions, c client.Call[In, Out], in In) (Out, error) {
	ctx := cmd.Context()
	if c.Read {
		limited, cancel := context.WithTimeout(ctx, readTimeout)
		defer cancel()
		ctx = limited
	}

	out, err := c.Do(ctx, o.client(), in)
	nameFlag(cmd, err)
	return out, err
}

// settingFlags has the flags whose names differ from those of their settings in the admin API.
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

// callAndPrint makes a call and prints its answer as JSON, or with the function text.
func callAndPrint[In, Out any](cmd *cobra.Command, o *controlOptions, c client.Call[In, Out], in In,
	text func(w io.Writer, out Out)) (Out, error) {
	out, err := callAPI(cmd, o, c, in)
	if err == nil {
		err = o.print(cmd, out, func(w io.Writer) { text(w, out) })
	}
	return out, err
}

// printLine returns a function for call that prints the line.
func printLine(line string) func(io.Writer, client.None) {
	return func(w io.Writer, _ client.None) { fmt.Fprintln(w, line) }
}

// exitUnless returns err if it isn't nil. Otherwise, if ok is false, it returns an error that sets the exit code.
func exitUnless(ok bool, code int, err error) error {
	if err != nil || ok {
		return err
	}
	return &exitError{code: code}
}

// runAction returns a command's function that makes a call and prints what was done.
func runAction[In any](o *controlOptions, c client.Call[In, client.None],
	request func(args []string) (in In, done string)) runFunc {
	return func(cmd *cobra.Command, args []string) error {
		in, done := request(args)
		_, err := callAndPrint(cmd, o, c, in, printLine(done))
		return err
	}
}

// runQuery returns a command's function that makes a call and prints the answer.
func runQuery[Out any](o *controlOptions, c client.Call[client.None, Out], text func(w io.Writer, out Out)) runFunc {
	return func(cmd *cobra.Command, _ []string) error {
		_, err := callAndPrint(cmd, o, c, client.None{}, text)
		return err
	}
}
