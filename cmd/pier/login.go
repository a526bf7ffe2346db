package main

import (
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/disk"
)

// logins are the user's logins by server URL, in a file that only the user can read.
type logins map[string]client.Login

func loginsPath() (string, error) {
	dir, err := os.UserConfigDir()
	return filepath.Join(dir, "pier", "logins.json"), err
}

func readLogins() (logins, error) {
	path, err := loginsPath()
	if err != nil {
		return nil, err
	}
	data, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return logins{}, nil
	}
	all := logins{}
	if err == nil {
		err = json.Unmarshal(data, &all)
	}
	if err != nil {
		return nil, fmt.Errorf("read the logins in %s: %w; delete the file and run `pier login` again", path, err)
	}
	return all, nil
}

func (l logins) save() error {
	path, err := loginsPath()
	if err != nil {
		return err
	}
	data, err := json.MarshalIndent(l, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return disk.WriteSharedFile(path, func(f *os.File) error {
		_, err := f.Write(data)
		return err
	})
}

// loginFlags are the flags of `pier login`.
type loginFlags struct {
	passwordFlags
	user     string
	ca       string
	insecure bool
	browser  bool
	port     int
	cert     client.Login // with the files of a client certificate
}

func newLogin() *cobra.Command {
	o := &controlOptions{}
	l := &loginFlags{}
	cmd := &cobra.Command{
		Use: "login [--oidc [PROVIDER]]", Short: "Log in to a node over the network", Args: cobra.MaximumNArgs(1),
		Long: "The login is saved. Other commands then talk to this server, unless you give them --server or\n" +
			"--data-dir, set PIER_SERVER or PIER_DATA_DIR, or a node runs in ./data.\n\n" +
			"A script needs no login: it can set PIER_TOKEN to a robot's secret or to a personal token.\n\n" +
			"With --oidc, you log in with a browser at one of the registry's OpenID providers. Then `pier token`\n" +
			"prints a token for docker login. The provider must allow redirects to http://127.0.0.1/callback on\n" +
			"any port. If it allows only one port, set that port with --port.",
		Example: "  pier login --server https://registry.lan:5000\n" +
			"  pier login --server https://registry.lan:5000 --oidc\n" +
			"  pier login --server https://registry.lan:5000 --user alice --ca registry-ca.crt --password-stdin < " +
			"password.txt",
		RunE: func(cmd *cobra.Command, args []string) error { return l.run(cmd, o, strings.Join(args, "")) },
	}
	o.addFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&l.user, "user", "", "user or robot (default: ask)")
	f.StringVar(&l.ca, "ca", "", "file with the registry's CA certificate (PEM), as pier ca prints it")
	f.BoolVar(&l.insecure, "insecure-http", false, "send the password without TLS")
	f.BoolVar(&l.browser, "oidc", false, "log in with a browser at an OpenID provider")
	f.IntVar(&l.port, "port", 0, "local port for the browser's redirect with --oidc (default any)")
	f.StringVar(&l.cert.Cert, "client-cert", "", "client certificate (PEM) to log in with; read for each command")
	f.StringVar(&l.cert.Key, "client-key", "", "key of --client-cert")
	l.add(cmd)
	return cmd
}

// check refuses conflicting flags, and passwords without TLS.
func (l *loginFlags) check(o *controlOptions, provider string) error {
	switch {
	case provider != "" && !l.browser:
		return usageError("add --oidc to log in at the provider %s, or add --user to log in as a user", provider)
	case (l.cert.Cert == "") != (l.cert.Key == ""):
		return usageError("use --client-cert and --client-key together")
	case l.cert.Cert != "" && (l.user != "" || l.browser):
		return usageError("use only one of --client-cert, --user and --oidc")
	case !l.insecure && !isPrivate(o.server):
		return usageError("the password would be sent unencrypted to %s: use an https:// URL, or add --insecure-http",
			o.server)
	}
	return nil
}

func (l *loginFlags) run(cmd *cobra.Command, o *controlOptions, provider string) error {
	if err := o.requireServer(); err != nil {
		return err
	}
	if err := l.check(o, provider); err != nil {
		return err
	}
	pem, err := readCA(l.ca)
	if err != nil {
		return err
	}
	l.cert.CA = pem + "\n" + installedCA(o.server)
	c := client.New(client.Options{Server: o.server, Login: l.cert, Warn: o.warn})
	var user string
	var login client.Login
	switch {
	case l.cert.Cert != "":
		user, login, err = l.useCertificate(cmd, c)
	case l.browser:
		login, err = logInByBrowser(cmd, c, provider, l.port)
		user, _ = login.User()
	default:
		user, login, err = l.usePassword(cmd, c)
	}
	if err != nil {
		return err
	}
	login.CA = pem
	o.logins[o.server] = login
	if err := errors.Join(o.logins.save(), saveLastServer(o.server)); err != nil {
		return err
	}
	return o.show(cmd, map[string]string{"server": o.server, "user": user}, "logged in to %s as %s", o.server, user)
}

// useCertificate returns a login with the paths of the certificate and its key.
func (l *loginFlags) useCertificate(cmd *cobra.Command, c *client.Client) (user string, login client.Login, err error) {
	if login.Cert, err = filepath.Abs(l.cert.Cert); err == nil {
		login.Key, err = filepath.Abs(l.cert.Key)
	}
	if err == nil {
		user, err = c.Certified(cmd.Context())
	}
	return user, login, err
}

func (l *loginFlags) usePassword(cmd *cobra.Command, c *client.Client) (user string, login client.Login, err error) {
	if user = l.user; user == "" {
		in, ok := terminal(cmd)
		if !ok {
			return "", client.Login{}, usageError("no terminal to ask for the user; add --user")
		}
		if user, err = ask(cmd, in, "User: "); err != nil {
			return "", client.Login{}, err
		}
	}
	password, err := l.read(cmd)
	if err != nil {
		return "", client.Login{}, err
	}
	login, err = c.LogIn(cmd.Context(), user, password)
	return user, login, err
}

// isPrivate reports whether the connection to the server is encrypted or local.
func isPrivate(server string) bool {
	u, err := url.Parse(server)
	if err != nil {
		return false
	}
	return u.Scheme == "https" || u.Scheme == "http" && isLoopback(u.Host)
}

// readCA returns the certificates in a file, or "" without a file.
func readCA(path string) (string, error) {
	if path == "" {
		return "", nil
	}
	data, err := os.ReadFile(path)
	if err == nil && !x509.NewCertPool().AppendCertsFromPEM(data) {
		err = fmt.Errorf("%s contains no certificate in PEM", path)
	}
	return string(data), err
}

func (o *controlOptions) login() (client.Login, error) {
	err := o.requireServer()
	login, ok := o.logins[o.server]
	if err == nil && !ok {
		err = fmt.Errorf("not logged in to %s; run `pier login`", o.server)
	}
	return login, err
}

func newLogout() *cobra.Command {
	o := &controlOptions{}
	cmd := &cobra.Command{
		Use: "logout", Short: "Delete the saved login for a node", Args: cobra.NoArgs,
		Example: "  pier logout --server https://registry.lan:5000",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, err := o.login(); err != nil {
				return err
			}
			delete(o.logins, o.server)
			if err := o.logins.save(); err != nil {
				return err
			}
			return o.show(cmd, struct{}{}, "logged out of %s", o.server)
		},
	}
	o.addFlags(cmd)
	return cmd
}
