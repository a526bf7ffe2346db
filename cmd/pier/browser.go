package main

import (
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

	"pier/api/client"
)

// browserTimeout limits the time for the login at the provider.
const browserTimeout = 5 * time.Minute

const callbackPath = "/callback"

// browserLogin is a login at an OpenID provider. The provider redirects the browser to this program with a code. The
// state, the nonce and the verifier bind the code to this login.
type browserLogin struct {
	start    client.LoginStart
	redirect string
	state    string
	nonce    string
	verifier string
	done     chan callback
}

type callback struct {
	code string
	err  error
}

// logInByBrowser prints the URL to open and waits for the browser's redirect. Port 0 means any port.
func logInByBrowser(cmd *cobra.Command, c *client.Client, provider string, port int) (client.Login, error) {
	ctx, cancel := context.WithTimeout(cmd.Context(), browserTimeout)
	defer cancel()
	start, err := client.StartLogin.Do(ctx, c, client.LoginRequest{Provider: provider})
	if err != nil {
		return client.Login{}, err
	}
	if u, err := url.Parse(start.Authorization); err != nil || u.Scheme != "https" && u.Scheme != "http" ||
		u.Host == "" {
		return client.Login{}, errors.New("the node returned no valid URL for the login page") // never open anything else
	}
	lis, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	if err != nil {
		return client.Login{}, fmt.Errorf("listen for the browser: %w", err)
	}
	l := &browserLogin{
		start: start, redirect: "http://" + lis.Addr().String() + callbackPath, state: rand.Text(), nonce: rand.Text(),
		verifier: oauth2.GenerateVerifier(), done: make(chan callback, 1),
	}
	server := &http.Server{Handler: l, ReadHeaderTimeout: 10 * time.Second, MaxHeaderBytes: 64 << 10}
	served := make(chan error, 1)
	go func() { served <- server.Serve(lis) }()
	defer func() {
		end, cancel := context.WithTimeout(context.Background(), time.Second) // to finish the browser's page
		defer cancel()
		_ = server.Shutdown(end)
		_ = server.Close()
		<-served
	}()
	fmt.Fprintf(cmd.ErrOrStderr(), "Open this URL in a browser on this machine and log in at %s within %s:\n\n  %s\n\n",
		start.Provider, browserTimeout, l.authURL())
	if _, ok := terminal(cmd); ok {
		openBrowser(l.authURL())
	}
	select {
	case back := <-l.done:
		if back.err != nil {
			return client.Login{}, back.err
		}
		return c.FinishLogin(ctx, client.LoginCode{
			Provider: start.Provider, Code: back.code, Redirect: l.redirect, Verifier: l.verifier, Nonce: l.nonce,
		})
	case <-ctx.Done():
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return client.Login{}, fmt.Errorf("no login within %s", browserTimeout)
		}
		return client.Login{}, ctx.Err()
	}
}

func (l *browserLogin) authURL() string {
	cfg := oauth2.Config{
		ClientID: l.start.ClientID, RedirectURL: l.redirect, Scopes: l.start.Scopes,
		Endpoint: oauth2.Endpoint{AuthURL: l.start.Authorization},
	}
	return cfg.AuthCodeURL(l.state, oauth2.S256ChallengeOption(l.verifier), oauth2.SetAuthURLParam("nonce", l.nonce))
}

// ServeHTTP receives the browser's redirect. Requests without the right state are refused, and the login goes on.
func (l *browserLogin) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Referrer-Policy", "no-referrer")
	if r.URL.Path != callbackPath || r.Method != http.MethodGet {
		http.Error(w, "not found", http.StatusNotFound)
		return
	}
	back, err := l.parseCallback(r.URL.Query())
	if err != nil {
		http.Error(w, "This is not the expected login: "+err.Error(), http.StatusBadRequest)
		return
	}
	select {
	case l.done <- back:
	default:
		http.Error(w, "This login is already complete.", http.StatusConflict)
		return
	}
	if back.err != nil {
		http.Error(w, "The login failed. The terminal shows the reason.", http.StatusBadRequest)
		return
	}
	fmt.Fprintln(w, "You can close this page. The terminal shows the result.")
}

func (l *browserLogin) parseCallback(query url.Values) (callback, error) {
	if subtle.ConstantTimeCompare([]byte(query.Get("state")), []byte(l.state)) != 1 {
		return callback{}, errors.New("wrong state")
	}
	if iss := query.Get("iss"); iss != "" && iss != l.start.Issuer { // RFC 9207
		return callback{}, errors.New("wrong issuer")
	}
	if why := query.Get("error"); why != "" {
		return callback{err: fmt.Errorf("%s refused the login: %.80q %.300q", l.start.Provider, why,
			query.Get("error_description"))}, nil
	}
	if query.Get("code") == "" {
		return callback{}, errors.New("no code")
	}
	return callback{code: query.Get("code")}, nil
}

// openBrowser tries to open the URL, which the user can also copy from the terminal.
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
	if cmd.Start() == nil {
		_ = cmd.Process.Release()
	}
}
