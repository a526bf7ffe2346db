package auth

import (
	"context"
	"errors"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/cafile"
	"pier/internal/oci"
)

// loginFlags holds the flags of `pier auth login`.
type loginFlags struct {
	cli.PasswordFlags
	user     string
	ca       string
	insecure bool
	browser  bool
	device   bool
	port     int
	// argsBeforeOIDC is the number of arguments that precede --oidc on the command line.
	argsBeforeOIDC int
	// cert holds the paths of the client certificate and its key, if the user logs in with a certificate.
	cert client.Login
}

// loginOutput is the JSON of `pier auth login`.
type loginOutput struct {
	Server string `json:"server"`
	User   string `json:"user"`
}

// newLogin returns the `pier auth login` command.
func newLogin() *cobra.Command {
	s := &cli.Session{}
	l := &loginFlags{}

	cmd := &cobra.Command{
		Use:   "login [HOST] [--oidc [PROVIDER]]",
		Short: "Log in to a node over the network",
		Long: "The command saves your credentials. Other commands then talk to this server, unless you pass\n" +
			"--server or --data-dir, set PIER_SERVER or PIER_DATA_DIR, or have a node in ./data.\n\n" +
			"HOST is a name with an optional port, or a URL. Pier uses HTTPS, and sends a password without TLS\n" +
			"only to this machine or with --insecure-http.\n\n" +
			"A script doesn't need to log in: it can set PIER_TOKEN to a robot's secret or to a personal token.\n\n" +
			"With --oidc, you log in with a browser at one of the registry's OpenID providers. Then `pier auth token print`\n" +
			"prints a token for docker login. The provider must allow redirects to\n" +
			"http://127.0.0.1:18765/callback, or to the port that you set with --port. Over SSH, or with --device,\n" +
			"you instead confirm a code in a browser on any machine.",
		Example: "  pier auth login registry.lan:5000 -u alice\n" +
			"  pier auth login registry.lan:5000 --oidc\n" +
			"  pier auth login registry.lan:5000 -u alice --ca registry-ca.crt --password-stdin < password.txt",
		Args: cobra.MaximumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			_, provider := l.splitArguments(cmd, args)
			return l.run(s, provider)
		},
	}

	s.AddFlags(cmd)
	cmd.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		host, _ := l.splitArguments(cmd, args)
		return s.PrepareForHost(cmd, host)
	}

	flags := cmd.Flags()
	flags.StringVarP(&l.user, "user", "u", "", "name of the user or robot (default: prompt for it)")
	flags.StringVar(&l.ca, "ca", "", "file with the registry's CA certificate (PEM), as pier cluster ca prints it")
	flags.BoolVar(&l.insecure, "insecure-http", false, "allow sending the password without TLS")
	flags.BoolFunc("oidc", "log in with a browser at an OpenID provider", func(text string) (err error) {
		l.argsBeforeOIDC = flags.NArg()
		l.browser, err = strconv.ParseBool(text)
		return err
	})
	flags.IntVar(&l.port, "port", 0, "local port for the browser's redirect with --oidc (default 18765)")
	flags.BoolVar(&l.device, "device", false, "with --oidc, use a browser on another machine (default over SSH)")
	flags.StringVar(&l.cert.Cert, "client-cert", "",
		"file with a client certificate (PEM) to log in with; each later command reads it again")
	flags.StringVar(&l.cert.Key, "client-key", "", "file with the private key for --client-cert")
	l.Add(cmd)

	return cmd
}

// splitArguments returns the host and the OpenID provider in the arguments. Either may be missing.
func (l *loginFlags) splitArguments(cmd *cobra.Command, args []string) (host, provider string) {
	if len(args) == 2 {
		return args[0], args[1]
	}

	// The name of a provider may contain dots, but no colon.
	arg := cli.OptionalArg(args)
	followsOIDC := l.argsBeforeOIDC == 0 && !strings.Contains(arg, ":")
	isProvider := l.browser && (followsOIDC || !oci.LooksLikeHost(arg))
	if isProvider || cmd.Flags().Changed("server") {
		return "", arg
	}

	return arg, ""
}

// check returns a usage error if the flags conflict, or if credentials would cross the network unencrypted.
func (l *loginFlags) check(s *cli.Session, provider string) error {
	switch {
	case provider != "" && !l.browser:
		return cli.UsageError("the server is already named; add --oidc if %s is a provider, or -u if it is a user", provider)
	case l.device && (!l.browser || l.port != 0):
		return cli.UsageError("use --device with --oidc, and without --port")
	case s.Cmd.Flags().Changed("port") && (!l.browser || l.port < 1):
		return cli.UsageError("use --port with --oidc, and with a port above 0")
	}

	if err := l.checkMethod(); err != nil {
		return err
	}

	if !l.insecure && !cli.IsPrivate(s.Server) {
		return cli.UsageError("the password would be sent unencrypted to %s: use an https:// URL, or add --insecure-http",
			s.Server)
	}
	return nil
}

// checkMethod returns a usage error if the flags belong to more than one way of logging in.
func (l *loginFlags) checkMethod() error {
	hasCert := l.cert.Cert != ""
	hasKey := l.cert.Key != ""
	needsNoPassword := hasCert || l.browser

	switch {
	case hasCert != hasKey:
		return cli.UsageError("use --client-cert and --client-key together")
	case hasCert && l.browser, needsNoPassword && l.user != "":
		return cli.UsageError("use only one of --client-cert, --user and --oidc")
	case needsNoPassword && l.FromStdin:
		return cli.UsageError("--client-cert and --oidc use no password; leave out --password-stdin")
	}

	return nil
}

func (l *loginFlags) run(s *cli.Session, provider string) error {
	if err := s.RequireServer(); err != nil {
		return err
	}
	if err := l.check(s, provider); err != nil {
		return err
	}

	pem, err := cafile.ReadCA(l.ca)
	if err != nil {
		return err
	}

	l.cert.CA = pem + "\n" + cli.InstalledCA(s.Server)
	api := client.New(client.Options{Server: s.Server, Login: l.cert, Warn: s.Warn, NoteStale: s.NoteStale})
	user, login, err := l.authenticate(s.Cmd, api, provider)
	if err != nil {
		return err
	}

	login.CA = pem
	s.Logins[s.Server] = login
	if err := errors.Join(s.Logins.Save(), cli.SaveLastServer(s.Server)); err != nil {
		return err
	}

	return s.Show(loginOutput{Server: s.Server, User: user}, "logged in to %s as %s", s.Server, user)
}

// authenticate logs in with the method that the flags select. It returns the user's name and the credentials to save.
func (l *loginFlags) authenticate(
	cmd *cobra.Command, api *client.Client, provider string,
) (string, client.Login, error) {
	switch {
	case l.cert.Cert != "":
		return l.useCertificate(cmd, api)
	case l.browser:
		ctx, cancel := context.WithTimeout(cmd.Context(), browserTimeout)
		defer cancel()

		login, err := l.useProvider(ctx, cmd, api, provider)
		if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return "", login, errLoginTimeout
		}

		user, _ := login.User()
		return user, login, err
	default:
		return l.usePassword(cmd, api)
	}
}

// useCertificate asks the server which user the client certificate identifies. The returned credentials contain the
// absolute paths of the certificate and its key, so that later commands find the files from any directory.
func (l *loginFlags) useCertificate(cmd *cobra.Command, api *client.Client) (string, client.Login, error) {
	certPath, err := filepath.Abs(l.cert.Cert)
	if err != nil {
		return "", client.Login{}, err
	}

	keyPath, err := filepath.Abs(l.cert.Key)
	if err != nil {
		return "", client.Login{}, err
	}

	user, err := api.Certified(cmd.Context())
	return user, client.Login{Cert: certPath, Key: keyPath}, err
}

func (l *loginFlags) usePassword(cmd *cobra.Command, api *client.Client) (string, client.Login, error) {
	user, err := l.readUser(cmd)
	if err != nil {
		return "", client.Login{}, err
	}

	password, err := l.Read(cmd)
	if err != nil {
		return "", client.Login{}, err
	}

	// The node would take the request for an anonymous one, and accept it.
	if password == "" {
		return "", client.Login{}, cli.UsageError("the password is empty")
	}

	login, err := api.LogIn(cmd.Context(), user, password)
	return user, login, err
}

// readUser returns the value of --user, or prompts for the user name if the flag is missing.
func (l *loginFlags) readUser(cmd *cobra.Command) (string, error) {
	if l.user != "" {
		return l.user, nil
	}

	in, ok := cli.Terminal(cmd)
	if !ok {
		return "", cli.UsageError("no terminal to ask for the user; add --user")
	}

	return cli.Ask(cmd, in, "User: ")
}
