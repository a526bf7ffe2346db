package auth

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/oauth2"

	"pier/api/access/sso"
	"pier/api/client"
	"pier/cmd/pier/cli"
)

// browserTimeout is how long the user has to log in through the OpenID provider.
const browserTimeout = 5 * time.Minute

const callbackPath = "/callback"

// defaultPort is the documented port of the redirect URL. Some providers, such as Dex, accept only registered ports.
const defaultPort = 18765

var errNoLoginPage = errors.New("the node returned no valid URL for the provider's login page")

var errLoginTimeout = fmt.Errorf(
	"the login in the browser wasn't completed within %s; run `pier auth login --oidc` again", browserTimeout)

// browserLogin is one attempt to log in through an OpenID provider, using the authorization code flow with PKCE. The
// provider delivers the code by redirecting the browser to a local port of this process. The state, nonce and verifier
// bind the code to this attempt.
type browserLogin struct {
	start    client.LoginStart
	redirect string
	state    string
	nonce    string
	verifier string
	done     chan callback
}

// callback is the outcome of the browser's redirect: either an authorization code, or the provider's refusal.
type callback struct {
	code string
	err  error
}

// logInByBrowser prints the URL of the provider's login page, waits for the browser's redirect on a local port, and
// exchanges the authorization code for credentials. Port 0 selects defaultPort, or any other if that is in use.
func logInByBrowser(
	ctx context.Context, cmd *cobra.Command, api *client.Client, provider string, port int,
) (client.Login, error) {
	start, err := client.StartLogin.Do(ctx, api, client.LoginRequest{Provider: provider})
	if err != nil {
		return client.Login{}, err
	}

	// A hostile server must not be able to make this machine open anything but a web page.
	if !isWebURL(start.Authorization) {
		return client.Login{}, errNoLoginPage
	}

	listener, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(cmp.Or(port, defaultPort))))
	if err != nil && port == 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "Port %d is in use. If the provider refuses another, add --device.\n", defaultPort)
		listener, err = net.Listen("tcp", "127.0.0.1:0")
	}
	if err != nil {
		return client.Login{}, fmt.Errorf("listen for the browser's redirect: %w", err)
	}

	login := &browserLogin{
		start:    start,
		redirect: "http://" + listener.Addr().String() + callbackPath,
		state:    rand.Text(),
		nonce:    rand.Text(),
		verifier: oauth2.GenerateVerifier(),
		done:     make(chan callback, 1),
	}
	stop := login.serve(listener)
	defer stop()

	fmt.Fprintf(cmd.ErrOrStderr(), "Open this URL in a browser on this machine and log in at %s within %s:\n\n  %s\n\n",
		start.Provider, browserTimeout, login.authURL())
	if _, ok := cli.Terminal(cmd); ok {
		openBrowser(login.authURL())
	}

	code, err := login.awaitCode(ctx)
	if err != nil {
		return client.Login{}, err
	}

	return api.FinishLogin(ctx, client.LoginCode{
		Provider: start.Provider,
		Code:     code,
		Redirect: login.redirect,
		Verifier: login.verifier,
		Nonce:    login.nonce,
	})
}

func isWebURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" {
		return false
	}

	return u.Scheme == "https" || u.Scheme == "http"
}

// serve starts the HTTP server that receives the browser's redirect. The returned function stops the server.
func (l *browserLogin) serve(listener net.Listener) (stop func()) {
	server := &http.Server{Handler: l, ReadHeaderTimeout: 10 * time.Second, MaxHeaderBytes: 64 << 10}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()

	return func() {
		// Give the server a moment to finish sending its page to the browser.
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()

		_ = server.Shutdown(ctx)
		_ = server.Close()
		<-served
	}
}

// awaitCode waits for the browser's redirect, and returns its authorization code.
func (l *browserLogin) awaitCode(ctx context.Context) (string, error) {
	select {
	case result := <-l.done:
		return result.code, result.err

	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// authURL returns the URL of the provider's login page, with the parameters of this login.
func (l *browserLogin) authURL() string {
	cfg := oauth2.Config{
		ClientID:    l.start.ClientID,
		RedirectURL: l.redirect,
		Scopes:      l.start.Scopes,
		Endpoint:    oauth2.Endpoint{AuthURL: l.start.Authorization},
	}

	return cfg.AuthCodeURL(l.state, oauth2.S256ChallengeOption(l.verifier), oauth2.SetAuthURLParam("nonce", l.nonce))
}

// ServeHTTP receives the browser's redirect. A request that doesn't belong to this login gets status 400, and the login
// keeps waiting for the real redirect. ServeHTTP is safe for concurrent use.
func (l *browserLogin) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Referrer-Policy", "no-referrer")

	if r.URL.Path != callbackPath || r.Method != http.MethodGet {
		http.Error(w, "not found", http.StatusNotFound)
		return
	}

	result, err := l.parseCallback(r.URL.Query())
	if err != nil {
		http.Error(w, "This is not the expected login: "+err.Error(), http.StatusBadRequest)
		return
	}

	select {
	case l.done <- result:
	default:
		http.Error(w, "This login is already complete.", http.StatusConflict)
		return
	}

	if result.err != nil {
		http.Error(w, "The login failed. The terminal shows the reason.", http.StatusBadRequest)
		return
	}

	fmt.Fprintln(w, "You can close this page. The terminal shows the result.")
}

// parseCallback reads the query of a redirect. It returns an error if the redirect is malformed or doesn't belong to
// this login. A refusal by the provider is a valid redirect, and is reported in the callback.
func (l *browserLogin) parseCallback(query url.Values) (callback, error) {
	if subtle.ConstantTimeCompare([]byte(query.Get("state")), []byte(l.state)) != 1 {
		return callback{}, errors.New("the state parameter doesn't match the login in progress")
	}

	// Checking the issuer prevents mix-up attacks (RFC 9207).
	if issuer := query.Get("iss"); issuer != "" && issuer != l.start.Issuer {
		return callback{}, errors.New("the redirect comes from a different OpenID issuer")
	}

	if reason := query.Get("error"); reason != "" {
		refusal := &sso.RefusedError{
			Provider: l.start.Provider, Code: reason, Description: query.Get("error_description"),
		}
		return callback{err: refusal}, nil
	}

	code := query.Get("code")
	if code == "" {
		return callback{}, errors.New("the redirect has no authorization code")
	}

	return callback{code: code}, nil
}

// openBrowser tries to open a URL in the desktop's browser. It ignores failures, because the user can also copy the URL
// from the terminal.
func openBrowser(address string) {
	var cmd *exec.Cmd
	switch {
	case runtime.GOOS == "darwin":
		cmd = exec.Command("open", address)
	case os.Getenv("DISPLAY") != "" || os.Getenv("WAYLAND_DISPLAY") != "":
		cmd = exec.Command("xdg-open", address)
	default:
		return
	}

	if err := cmd.Start(); err != nil {
		return
	}
	_ = cmd.Process.Release()
}
