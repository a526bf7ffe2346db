package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/cmd/pier/node"
	"pier/test/kit/oidc"
)

// startNodeWithOIDCProvider runs a node with an administrator and the OpenID provider corp.
func startNodeWithOIDCProvider(t *testing.T) (server string, provider *oidc.Server) {
	t.Helper()

	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv("SSH_CONNECTION", "")
	provider = oidc.New(t, nil)
	server, dataDir := startNodeWithRoot(t)

	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte(provider.ClientSecret+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	var out bytes.Buffer
	if run(t.Context(), []string{
		"access", "provider", "add", "oidc", "corp", "--data-dir", dataDir, "--issuer", provider.Issuer(),
		"--client-id", provider.ClientID, "--client-secret-file", secret,
		"--scope", "profile", "--scope", "groups", "--all-groups",
	}, &out, &out) != 0 {
		t.Fatalf("pier access provider add failed: %s", out.String())
	}

	return server, provider
}

// startNodeWithRoot starts a node whose administrator is root, with the password "correct horse".
func startNodeWithRoot(t *testing.T) (server, dataDir string) {
	t.Helper()

	cfg := config.Default()
	cfg.Name, cfg.DataDir, cfg.Listen, cfg.ClusterListen = "one", t.TempDir(), "127.0.0.1:0", "127.0.0.1:0"
	n, err := node.New(t.Context(), cfg, node.Options{Version: "test"})
	if err != nil {
		t.Fatal(err)
	}

	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})

	select {
	case <-n.Ready():
	case err := <-ended:
		t.Fatal(err)
	}

	socket := client.New(client.Options{Socket: filepath.Join(cfg.DataDir, datadir.SocketFile)})
	if _, err := client.AddUser.Do(t.Context(), socket,
		client.UserRequest{Name: "root", Password: "correct horse"}); err != nil {
		t.Fatal(err)
	}

	return n.URL(), cfg.DataDir
}

// startLogin starts `pier auth login --oidc`. It returns the printed URL, and a function that waits for the command to
// exit.
func startLogin(t *testing.T, ctx context.Context, args ...string) (address string, end func() (int, string)) {
	t.Helper()

	said, says := io.Pipe()
	var out bytes.Buffer
	code := make(chan int, 1)
	go func() {
		code <- run(ctx, append([]string{"auth", "login", "--oidc"}, args...), &out, says)
		_ = says.Close()
	}()

	var text strings.Builder
	found := regexp.MustCompile(`http\S+`)
	buf := make([]byte, 4096)
	for address == "" {
		n, err := said.Read(buf)
		text.Write(buf[:n])
		address = found.FindString(text.String())
		if err != nil && address == "" {
			t.Fatalf("pier auth login printed no URL to open: %s", text.String())
		}
	}

	rest := make(chan string, 1)
	go func() {
		data, _ := io.ReadAll(said)
		rest <- string(data)
	}()

	return address, func() (int, string) {
		more := <-rest
		return <-code, out.String() + more
	}
}

// visit opens a URL and follows redirects, as a browser does.
func visit(t *testing.T, address string) (status int, page string) {
	t.Helper()
	resp, err := http.Get(address)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(data)
}

// queryParam returns the value of a query parameter in a URL.
func queryParam(t *testing.T, address, name string) string {
	t.Helper()
	u, err := url.Parse(address)
	if err != nil {
		t.Fatal(err)
	}
	return u.Query().Get(name)
}

// `pier auth login --oidc` logs in through a browser, and the resulting token works as a password for docker login.
func TestBrowserLoginYieldsTokenThatWorksAsPassword(t *testing.T) {
	server, _ := startNodeWithOIDCProvider(t)
	address, end := startLogin(t, t.Context(), "--server", server)
	if queryParam(t, address, "code_challenge_method") != "S256" || queryParam(t, address, "state") == "" ||
		queryParam(t, address, "nonce") == "" {
		t.Errorf("the login URL = %s, want an S256 challenge, a state and a nonce", address)
	}

	back := queryParam(t, address, "redirect_uri")
	for name, stranger := range map[string]string{
		"another state": back + "?code=x&state=y", "no state": back + "?code=x",
		"another provider": back + "?code=x&iss=https://issuer.example&state=" + queryParam(t, address, "state"),
		"no code":          back + "?state=" + queryParam(t, address, "state"),
		"another path":     strings.TrimSuffix(back, "/callback") + "/",
	} {
		if status, page := visit(t, stranger); status/100 != 4 {
			t.Errorf("a callback with %s = %d %s, want a 4xx status", name, status, page)
		}
	}

	if status, page := visit(t, address); status != 200 {
		t.Errorf("visiting the login URL = %d %s, want 200", status, page)
	}
	if code, said := end(); code != 0 || !strings.Contains(said, "logged in to "+server+" as jane.doe") {
		t.Fatalf("pier auth login exited with %d and printed %s, want a login as jane.doe", code, said)
	}

	var out bytes.Buffer
	printToken := []string{"auth", "token", "print", "--server", server, "-o", "json"}
	if code := run(t.Context(), printToken, &out, &out); code != 0 {
		t.Fatalf("pier auth token print failed: %s", out.String())
	}
	var token struct{ User, Token string }
	if err := json.Unmarshal(out.Bytes(), &token); err != nil || token.User != "jane.doe" {
		t.Fatalf("pier auth token print printed %s (%v), want JSON with the user jane.doe", out.String(), err)
	}

	r, err := http.NewRequestWithContext(t.Context(), "GET", server+"/token?service=pier", nil)
	if err != nil {
		t.Fatal(err)
	}
	r.SetBasicAuth(token.User, token.Token)

	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	if resp.StatusCode != 200 {
		t.Errorf("logging in with the token as the password = %s, want 200", resp.Status)
	}
}

// `pier auth login --oidc` must refuse to open a login URL from the server unless it is a valid HTTP or HTTPS URL.
func TestBrowserLoginOpensOnlyWebPages(t *testing.T) {
	for _, page := range []string{"file:///etc/passwd", "javascript:alert(1)", "--help", "", "https://",
		"https://a\x1b[2J/"} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_ = json.NewEncoder(w).Encode(client.LoginStart{Provider: "corp", Authorization: page})
		}))
		t.Setenv("XDG_CONFIG_HOME", t.TempDir())
		var out bytes.Buffer
		if code := run(t.Context(), []string{"auth", "login", "--server", server.URL, "--oidc"}, &out, &out); code != 1 ||
			!strings.Contains(out.String(), "no valid URL") {
			t.Errorf("with the login page %q, pier exited with %d and printed %s, want 1 and an invalid URL error",
				page, code, out.String())
		}
		server.Close()
	}
}

// The login fails if the provider refuses it, if the user interrupts it, and for an unknown provider.
func TestFailedBrowserLoginReportsItsCause(t *testing.T) {
	server, _ := startNodeWithOIDCProvider(t)

	address, end := startLogin(t, t.Context(), "--server", server, "corp")
	denied := "?error=access_denied&error_description=not+today&state=" + queryParam(t, address, "state")
	if status, _ := visit(t, queryParam(t, address, "redirect_uri")+denied); status != 400 {
		t.Errorf("the callback of a denied login = %d, want 400", status)
	}
	if code, said := end(); code != 1 || !strings.Contains(said, "not today") {
		t.Errorf("a denied login exited with %d and printed %s, want 1 and the provider's reason", code, said)
	}

	ctx, cancel := context.WithCancel(t.Context())
	_, end = startLogin(t, ctx, "--server", server, "corp")
	cancel()
	if code, said := end(); code != cli.ExitInterrupted {
		t.Errorf("an interrupted login exited with %d and printed %s, want ExitInterrupted", code, said)
	}

	address, end = startLogin(t, t.Context(), "--server", server, "corp")
	_, _ = visit(t, queryParam(t, address, "redirect_uri")+"?code=stolen&state="+queryParam(t, address, "state"))
	if code, said := end(); code != 1 || !strings.Contains(said, "log in again") {
		t.Errorf("a login with an invalid code exited with %d and printed %s, want 1 and advice to log in again", code, said)
	}

	var out bytes.Buffer
	for want, args := range map[string][]string{
		"no OpenID provider": {"auth", "login", "--server", server, "--oidc", "none"},
		"add --oidc":         {"auth", "login", "--server", server, "corp"},
		"not logged in":      {"auth", "token", "print", "--server", server},
		"unencrypted":        {"auth", "login", "--server", "http://registry.example", "--oidc"},
		"wrong arguments":    {"auth", "login", "--server", server, "--oidc", "a", "b"},
	} {
		out.Reset()
		if code := run(t.Context(), args, &out, &out); code == 0 || !strings.Contains(out.String(), want) {
			t.Errorf("pier %v exited with %d and printed %q, want a failure with %q", args, code, out.String(), want)
		}
	}
}
