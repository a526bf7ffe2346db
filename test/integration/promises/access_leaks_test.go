package promises

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"pier/cluster/transport"
	"pier/test/kit/image"
	"pier/test/kit/process"
	"pier/test/kit/tier"
	"pier/test/kit/wait"
)

// leakTest is a cluster of real processes, with a ledger of everything that they print and answer.
type leakTest struct {
	*testing.T
	ledger
	ctx     context.Context
	dir     string
	binary  string
	cluster *process.Cluster
	http    *http.Client
	ranMu   sync.Mutex
	ran     map[string]bool // the commands that have run, keyed by their first three arguments
}

// No secret that a cluster uses gets into logs, the audit log, metrics, errors, the output of commands, or files that
// aren't meant for it. If you add a way to log in, use it here and register its secrets with trackSecret. The test
// runs on the real clock, because it reads the output of real processes.
func TestSecretsDoNotLeakIntoLogsResponsesOrFiles(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	l := &leakTest{T: t, ctx: t.Context(), dir: t.TempDir(), ran: map[string]bool{}}
	l.start()

	l.exerciseUsersAndRobots()
	l.exerciseInvalidLogins()
	l.exercisePushes()
	l.exerciseExternalLogins()
	l.exerciseInvites()
	l.exerciseOutage()
	l.rotateClusterSecret()

	if tier.IsLong() {
		l.runSubcommands("")
	} else {
		// Run only the robot and provider commands, which print records that have secrets. Running every command would start
		// some 700 processes.
		for _, group := range []string{"robot", "access provider"} {
			l.runSubcommands(group)
		}
	}

	l.gatherAll()
	for _, leak := range l.Found() {
		t.Errorf("a secret has leaked: %s", leak)
	}

	secrets, texts, size := l.Size()
	t.Logf("%d secrets in %d texts of %d KiB; commands: %d", secrets, texts, size>>10, len(l.ran))
	if secrets < 20 || texts < 100 {
		t.Errorf("searched for %d secrets in %d texts, want at least 20 secrets and 100 texts", secrets, texts)
	}
}

func (l *leakTest) must(err error) {
	l.Helper()
	if err != nil {
		l.Fatal(err)
	}
}

// trackSecret registers a secret to search for, and returns it.
func (l *leakTest) trackSecret(name, secret string) string {
	l.Helper()
	l.must(l.Keep(name, secret))
	return secret
}

// start starts three nodes that log as much as possible, with a first user from a file.
func (l *leakTest) start() {
	var err error
	l.binary, err = process.Build(l.ctx, l.dir)
	l.must(err)

	admin := l.trackSecret("root's password", `root's "pass" wörd: <1>&2`)
	file := filepath.Join(l.dir, "admin-password")
	l.must(os.WriteFile(file, []byte(admin+"\n"), 0o600))

	l.must(os.MkdirAll(filepath.Join(l.dir, "cluster"), 0o700))
	secret := filepath.Join(l.dir, "cluster", "cluster.secret")
	l.must(transport.SaveSecrets(secret, transport.Secrets{transport.NewSecret()}))
	l.keepSecrets(secret)

	l.cluster, err = process.Start(l.ctx, process.Config{
		Binary: l.binary, Dir: filepath.Join(l.dir, "cluster"), Nodes: 3, TLS: true,
		Args: []string{
			"--log-level", "debug", "--log-format", "json", "--audit-pulls=true", "--admin-user", "root",
			"--admin-password-file", file,
		},
	})
	l.must(err)
	l.Cleanup(func() {
		if err := l.cluster.Stop(); err != nil {
			l.Errorf("stopping the cluster: %v", err)
		}
		for _, n := range l.cluster.Nodes {
			if l.Failed() {
				l.Logf("the end of %s's log: %s", n.Name, l.tail(n.DataDir+".log"))
			}
		}
	})

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(l.cluster.CA))
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	l.Cleanup(transport.CloseIdleConnections)
	l.http = &http.Client{Transport: transport}

	for _, n := range l.cluster.Nodes { // Wait until every node accepts root's password.
		l.eventually(func() error {
			if _, status := l.get(n, "GET", "/v2/", nil, nil, "Authorization", basic("root", admin)); status != 200 {
				return fmt.Errorf("logging in as root returned status %d, want 200", status)
			}
			return nil
		})
	}
}

// tail returns the last lines of a log file, leaving out the access log.
func (l *leakTest) tail(path string) string {
	data, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	lines := slices.DeleteFunc(strings.Split(string(data), "\n"), func(s string) bool {
		return strings.Contains(s, `"msg":"request"`)
	})
	return strings.Join(lines[max(0, len(lines)-20):], "\n")
}

// keepSecrets reads a cluster secret file, and adds its secrets and all keys derived from them to the values that must
// not leak.
func (l *leakTest) keepSecrets(path string) {
	l.Helper()
	all, err := transport.LoadSecrets(path)
	l.must(err)
	for kind, keys := range map[string][][]byte{
		"the cluster's secret": all, "a gossip key": all.GossipKeys(), "a token seed": all.TokenSeeds(),
		"an authority's seed": all.AuthoritySeeds(),
	} {
		for i, k := range keys {
			l.trackSecret(fmt.Sprintf("%s %d of %s", kind, i, filepath.Base(path)), string(k))
		}
	}
}

func (l *leakTest) eventually(check func() error) {
	l.Helper()
	wait.Until(l, 5*time.Minute, l.Name(), check)
}

// basic returns the Authorization header for HTTP basic authentication.
func basic(name, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(name+":"+password))
}

// get sends a request and adds the response to the ledger. The may parameter names the secrets that are allowed in it.
func (l *leakTest) get(
	n *process.Node, method, path string, body []byte, may []string, headers ...string,
) ([]byte, int) {
	l.Helper()

	r, err := http.NewRequestWithContext(l.ctx, method, n.URL+path, bytes.NewReader(body))
	l.must(err)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Add(headers[i], headers[i+1])
	}

	resp, err := l.http.Do(r)
	if err != nil {
		l.Gather("the client's error", []byte(err.Error()), "sent")
		return nil, 0
	}
	defer func() { _ = resp.Body.Close() }()

	data, err := io.ReadAll(resp.Body)
	l.must(err)

	var head bytes.Buffer
	l.must(resp.Header.Write(&head))
	l.Gather("the answer to "+method+" "+r.URL.Path, slices.Concat(head.Bytes(), data), may...)
	return data, resp.StatusCode
}

// pier runs a command with the given standard input, and adds its output to the ledger.
func (l *leakTest) pier(n *process.Node, input string, may []string, args ...string) (string, error) {
	l.Helper()
	words := strings.Join(args[:min(len(args), 3)], " ")
	l.ranMu.Lock()
	l.ran[words] = true
	l.ranMu.Unlock()
	ctx, cancel := context.WithTimeout(l.ctx, 30*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, l.binary, args...)
	cmd.Env = append(os.Environ(), "PIER_DATA_DIR="+n.DataDir, "XDG_CONFIG_HOME="+filepath.Join(l.dir, "config"))
	cmd.Dir, cmd.Stdin = l.dir, strings.NewReader(input)
	var out, complaint bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &complaint
	err := cmd.Run()
	l.Gather("what `pier "+words+"` prints", out.Bytes(), may...)
	l.Gather("what `pier "+words+"` complains of", complaint.Bytes())
	return strings.TrimSpace(out.String()), err
}

// exerciseUsersAndRobots creates and changes users and robots, imports password hashes, and logs in.
func (l *leakTest) exerciseUsersAndRobots() {
	n := l.cluster.Nodes[0]
	do := func(input string, may []string, args ...string) string {
		l.Helper()
		out, err := l.pier(n, input, may, args...)
		l.must(err)
		return out
	}
	alice := l.trackSecret("alice's first password", "alice: %2f \\ first?")
	do(alice, nil, "user", "add", "alice", "--password-stdin", "-o", "json")
	alice = l.trackSecret("alice's password", "alice: %2f \\ second?")
	do(alice, nil, "user", "password", "alice", "--yes", "--password-stdin", "-o", "json")
	hash, err := bcrypt.GenerateFromPassword([]byte(l.trackSecret("carol's password", "carol has one too")),
		bcrypt.MinCost)
	l.must(err)
	list := filepath.Join(l.dir, "htpasswd")
	l.must(os.WriteFile(list, []byte("carol:"+l.trackSecret("carol's hash", string(hash))+
		"\nbroken:"+l.trackSecret("a broken hash", "{SHA}brokenbroken")+"\n"), 0o600))
	_, _ = l.pier(n, "", nil, "user", "import", "--htpasswd", list)
	_, _ = l.pier(n, l.trackSecret("a short password", "ä:longerthaneight"+strings.Repeat("x", 80)), nil,
		"user", "add", "bob", "--password-stdin")
	var robot struct{ Secret string }
	for _, args := range [][]string{{"add", "ci", "--grant", "push:team/**"}, {"rotate", "ci", "--grace", "1h"}} {
		l.must(json.Unmarshal([]byte(do("", []string{"a robot's secret"},
			slices.Concat([]string{"robot"}, args, []string{"-o", "json"})...)), &robot))
		l.trackSecret("a robot's secret", robot.Secret)
	}
	do("", nil, "access", "grant", "alice", "push", "team/**")
	ca := filepath.Join(l.dir, "ca.crt")
	l.must(os.WriteFile(ca, []byte(l.cluster.CA), 0o600))
	do(alice, nil, "auth", "login", "--server", n.URL, "--user", "alice", "--ca", ca, "--password-stdin", "-o", "json")
	_, err = l.pier(n, l.trackSecret("a wrong password", "wrong horse battery"), nil, "auth", "login", "--server", n.URL,
		"--user", "alice", "--ca", ca, "--password-stdin")
	if err == nil {
		l.Error("`pier auth login` succeeded with a wrong password, want an error")
	}
	logins, err := os.ReadFile(filepath.Join(l.dir, "config", "pier", "logins.json"))
	l.must(err)
	var kept map[string]struct{ Token string }
	l.must(json.Unmarshal(logins, &kept))
	l.keepToken(kept[n.URL].Token)
	_, _ = l.pier(n, "", nil, "user", "ls", "--server", n.URL)
	_, _ = l.pier(n, "", nil, "user", "ls", "--server", n.URL, "-o", "json")
	do(robot.Secret, nil, "auth", "login", "--server", n.URL, "--user", "ci", "--ca", ca, "--password-stdin",
		"-o", "json")

	for _, n := range l.cluster.Nodes {
		for name, secret := range map[string]string{"alice": alice, "ci": robot.Secret} {
			form := url.Values{"grant_type": {"password"}, "username": {name}, "password": {secret}, "access_type": {
				"offline",
			}, "client_id": {"pier"}, "scope": {"repository:team/app:pull,push"}}
			tokens := l.tokens(n, form)
			l.get(n, "GET", "/v2/team/app/tags/list", nil, nil, "Authorization", "Bearer "+tokens.Token)
			l.get(n, "GET", "/v2/other/tags/list", nil, nil, "Authorization", "Bearer "+tokens.Token)
			if name == "ci" { // The test uses only the user's refresh token.
				continue
			}
			form = url.Values{
				"grant_type": {"refresh_token"}, "refresh_token": {tokens.RefreshToken}, "scope": {"repository:team/app:pull"},
			}
			l.tokens(n, form)
			l.get(n, "GET", "/v2/team/app/tags/list", nil, nil, "Authorization", basic(name, tokens.RefreshToken))
			l.get(n, "GET", "/v2/", nil, nil, "Authorization", basic("<token>", tokens.RefreshToken))
		}
	}
}

type tokenAnswer struct {
	Token        string
	RefreshToken string `json:"refresh_token"`
}

// tokens requests tokens, and registers them as secrets that may appear only in the token response.
func (l *leakTest) tokens(n *process.Node, form url.Values) tokenAnswer {
	l.Helper()
	var out tokenAnswer
	data, status := l.get(n, "POST", "/token", []byte(form.Encode()), []string{"a token", "a token's signature"},
		"Content-Type", "application/x-www-form-urlencoded")
	l.must(json.Unmarshal(data, &out))
	if status != 200 {
		l.Fatalf("POST /token = %d %s, want status 200", status, data)
	}
	for _, text := range []string{out.Token, out.RefreshToken} {
		if text != "" {
			l.keepToken(text)
		}
	}
	return out
}

// keepToken records a token, and its signature after the last dot. All tokens have the same name in the ledger, because
// two equal requests within a second get the same token.
func (l *leakTest) keepToken(text string) {
	l.Helper()
	l.trackSecret("a token", text)
	l.trackSecret("a token's signature", text[strings.LastIndexByte(text, '.')+1:])
}

// exerciseInvalidLogins sends requests without valid credentials, with secrets in all places where people put them by
// mistake.
func (l *leakTest) exerciseInvalidLogins() {
	typed := l.trackSecret("a password that was typed as a name", "hunter2 hunter2")
	bearer := l.trackSecret("a stranger's token", "eyJhbGciOiJub25lIn0.eyJzdWIiOiJyb290In0.c2lnbmF0dXJl")
	guess := l.trackSecret("a guess", "guess guess guess: 1")
	form := []string{"Content-Type", "application/x-www-form-urlencoded"}

	for _, n := range l.cluster.Nodes[:2] {
		for _, authorization := range []string{
			basic("root", guess), basic(typed, "x"), basic(typed, guess), basic("nobody", guess), "Bearer " + bearer,
			"Bearer " + guess, "Basic " + guess, "Digest " + guess, guess,
			"Basic " + base64.StdEncoding.EncodeToString([]byte(guess+"\x00"+strings.Repeat("x", 10_000))),
		} {
			for _, path := range []string{
				"/v2/", "/v2/team/app/manifests/1", "/token?service=pier&scope=repository:a:pull", "/api/v1/access", "/metrics",
			} {
				l.get(n, "GET", path, nil, nil, "Authorization", authorization)
			}
			l.get(n, "PUT", "/v2/team/app/manifests/1", []byte("{}"), nil, "Authorization", authorization)
			l.get(n, "POST", "/api/v1/access/user/add", []byte(`{"name":"eve","password":`+fmt.Sprintf("%q", guess)+`}`), nil,
				"Authorization", authorization)
		}

		l.get(n, "GET", "/v2/?access_token="+url.QueryEscape(bearer), nil, nil)
		l.get(n, "GET", "/token?account=root&password="+url.QueryEscape(guess), nil, nil)
		l.get(n, "POST", "/token",
			[]byte(url.Values{"grant_type": {"password"}, "username": {typed}, "password": {guess}}.Encode()), nil, form...)
		l.get(n, "POST", "/token", []byte(url.Values{"grant_type": {"refresh_token"}, "refresh_token": {bearer}}.Encode()),
			nil, form...)
		l.get(n, "POST", "/token", []byte(url.Values{
			"grant_type": {"urn:ietf:params:oauth:grant-type:token-exchange"}, "subject_token": {bearer},
		}.Encode()), nil, form...)
		l.get(n, "POST", "/token", []byte(url.Values{"grant_type": {guess}}.Encode()), nil, form...)

		l.get(n, "GET", "/v2/", nil, nil, "Authorization", basic("root", guess), "Authorization", "Bearer "+bearer)
		l.get(n, "GET", "/v2/", nil, nil, "Cookie", "session="+bearer, "X-Api-Key", guess)
	}

	root := "root's \"pass\" wörd: <1>&2"
	for _, body := range []string{`{"name":"eve","password":"` + guess +
		`","nonsense":1}`, `{"name":"e v e","password":"` + guess + `"}`, `{"password":"` + guess} {
		l.get(l.cluster.Nodes[1], "POST", "/api/v1/access/user/add", []byte(body), nil, "Authorization", basic("root", root))
	}
}

// exercisePushes uploads a blob through two nodes, reads what was pushed, and deletes it.
func (l *leakTest) exercisePushes() {
	root := basic("root", "root's \"pass\" wörd: <1>&2")
	for i, n := range l.cluster.Nodes {
		other := l.cluster.Nodes[(i+1)%3]

		r, err := http.NewRequestWithContext(l.ctx, "POST", n.URL+"/v2/team/app/blobs/uploads/", nil)
		l.must(err)
		r.Header.Set("Authorization", root)
		resp, err := l.http.Do(r)
		l.must(err)
		_ = resp.Body.Close()

		l.get(other, "PATCH", resp.Header.Get("Location"), []byte("x"), nil, "Authorization", root)
		l.get(other, "PUT", resp.Header.Get("Location")+
			"?digest=sha256:2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881", nil, nil, "Authorization", root)

		index := image.Index{}.Build()
		if _, status := l.get(n, "PUT", "/v2/team/app/manifests/1", index.Body, nil, "Authorization", root,
			"Content-Type", index.MediaType); status != 201 {
			l.Errorf("status of a push by root = %d, want 201", status)
		}

		l.get(other, "GET", "/v2/team/app/manifests/1", nil, nil, "Authorization", root)
		l.get(other, "DELETE", "/v2/team/app/manifests/1", nil, nil, "Authorization", root)
	}
}

// exerciseExternalLogins adds an LDAP directory and an OIDC issuer that don't answer, and tries to log in with them.
func (l *leakTest) exerciseExternalLogins() {
	file := func(name, secret string) string {
		path := filepath.Join(l.dir, strings.ReplaceAll(name, " ", "-"))
		l.must(os.WriteFile(path, []byte(l.trackSecret(name, secret)+"\n"), 0o600))
		return path
	}

	n := l.cluster.Nodes[2]
	for _, args := range [][]string{
		{"ldap", "corp", "--url", "ldaps://127.0.0.1:1", "--base", "dc=x", "--bind-dn", "cn=pier,dc=x",
			"--bind-password-file", file("the bind password", "bind: pass/word")},
		{"oidc", "web", "--issuer", "https://127.0.0.1:1", "--client-id", "pier",
			"--client-secret-file", file("the client's secret", "client: secret+1")},
	} {
		if _, err := l.pier(n, "", nil,
			slices.Concat([]string{"access", "provider", "add"}, args, []string{"-o", "json"})...); err != nil {
			l.Errorf("`pier access provider add %s` failed: %v", args[0], err)
		}
	}

	_, _ = l.pier(n, "", nil, "access", "provider", "ls", "-o", "json")
	_, _ = l.pier(n, l.trackSecret("a tested password", "tested: password"), nil,
		"access", "provider", "test", "corp", "--user", "jane", "--password-stdin")
	_, _ = l.pier(n, "", nil, "robot", "trust", "add", "ci", "--issuer", "https://127.0.0.1:1", "--audience", "pier",
		"--any-job", "-o", "json")

	claims := base64.RawURLEncoding.EncodeToString(
		[]byte(`{"iss":"https://127.0.0.1:1","aud":"pier","exp":4000000000,"sub":"job"}`))
	job := l.trackSecret("a job's token", "eyJhbGciOiJSUzI1NiIsImtpZCI6IngifQ."+claims+".am9icyBzaWduYXR1cmU")
	jane := l.trackSecret("jane's password", "jane's own pass")

	for _, n := range l.cluster.Nodes {
		for _, authorization := range []string{basic("jane", jane), basic("ci", job), "Bearer " + job} {
			l.get(n, "GET", "/v2/", nil, nil, "Authorization", authorization)
			l.get(n, "GET", "/token", nil, nil, "Authorization", authorization)
		}

		form := url.Values{"grant_type": {"urn:ietf:params:oauth:grant-type:token-exchange"}, "subject_token": {
			job,
		}, "subject_token_type": {"urn:ietf:params:oauth:token-type:id_token"}}
		l.get(n, "POST", "/token", []byte(form.Encode()), nil, "Content-Type", "application/x-www-form-urlencoded")
		l.get(n, "GET", "/api/v1/login", nil, nil)
	}
}

// exerciseInvites adds a fourth node by an invite. The node also tries to join with a changed invite and with the used
// one.
func (l *leakTest) exerciseInvites() {
	soon, cancel := context.WithTimeout(l.ctx, time.Second)
	n, _ := l.cluster.StartAlone(soon) // The error is expected, because no client trusts the new node's CA yet.
	cancel()

	l.eventually(func() error {
		_, err := n.Pier(l.ctx, "health", "--push")
		return err
	})
	l.keepSecrets(filepath.Join(n.DataDir, "cluster.secret"))

	var invite struct{ Token string }
	out, err := l.pier(l.cluster.Nodes[1], "", []string{"an invite", "an invite's end"}, "cluster", "invite", "-o", "json")
	l.must(err)
	l.must(json.Unmarshal([]byte(out), &invite))
	l.trackSecret("an invite", invite.Token)
	l.trackSecret("an invite's end", invite.Token[len(invite.Token)-24:])

	_, _ = l.pier(n, "", nil, "cluster", "join", invite.Token[:len(invite.Token)-3]+"AAA")
	if _, err := l.pier(n, "", nil, "cluster", "join", invite.Token, "-o", "json"); err != nil {
		l.Logf("join: %v", err)
	}

	_, _ = l.pier(n, "", nil, "cluster", "join", invite.Token)
	l.must(n.WaitReady(l.ctx))
	l.keepSecrets(filepath.Join(n.DataDir, "cluster.secret"))
}

// exerciseOutage causes errors: it kills a node, adds a user and logs in meanwhile, and starts the node again.
func (l *leakTest) exerciseOutage() {
	n := l.cluster.Nodes[2]
	l.must(n.Kill())
	_, _ = l.pier(l.cluster.Nodes[0], l.trackSecret("dave's password", "dave came meanwhile"), nil, "user", "add", "dave",
		"--password-stdin", "--group", "dev")
	l.get(l.cluster.Nodes[0], "GET", "/v2/", nil, nil, "Authorization", basic("dave", "dave came meanwhile"))
	_, _ = l.pier(n, "", nil, "user", "ls") // This fails, because the node is down.
	l.must(n.Start())
	l.must(n.WaitReady(l.ctx))
}

// rotateClusterSecret replaces the cluster's secret.
func (l *leakTest) rotateClusterSecret() {
	if _, err := l.pier(l.cluster.Nodes[0], "", nil, "cluster", "secret", "rotate", "--grace", "1h",
		"-o", "json"); err != nil {
		l.Errorf("rotating the cluster secret: %v", err)
	}
	l.keepSecrets(filepath.Join(l.dir, "cluster", "cluster.secret"))
	l.keepSecrets(filepath.Join(l.cluster.Nodes[3].DataDir, "cluster.secret"))
}

// skippedCommands returns the commands that don't end by themselves, contact no node, or stop a node.
func skippedCommands() []string {
	return []string{"serve", "dev", "completion", "help", "trust", "cluster leave", "cluster secret drop"}
}

// runSubcommands runs every pier subcommand of the given command, so that its output is searched for secrets. It finds
// the subcommands through shell completion, and mostly omits their required arguments.
func (l *leakTest) runSubcommands(below string) {
	out, err := exec.CommandContext(l.ctx, l.binary,
		append(append([]string{"__complete"}, strings.Fields(below)...), "")...).Output()
	l.must(err)

	var found []string
	for line := range strings.Lines(string(out)) {
		name, help, ok := strings.Cut(strings.TrimSpace(line), "\t")
		if ok && help != "" && !strings.HasPrefix(name, "-") && !strings.HasPrefix(name, ":") {
			found = append(found, strings.TrimSpace(below+" "+name))
		}
	}

	for _, words := range found {
		if slices.Contains(skippedCommands(), words) {
			continue
		}
		l.runSubcommands(words)

		var may []string
		if words == "auth token print" {
			may = []string{"a token", "a token's signature"}
		}

		var running sync.WaitGroup
		for _, more := range [][]string{
			nil, {"-o", "json"}, {"alice", "-o", "json"}, {"--server", l.cluster.Nodes[0].URL, "-o", "json"},
		} {
			running.Go(func() { _, _ = l.pier(l.cluster.Nodes[1], "", may, append(strings.Fields(words), more...)...) })
		}
		running.Wait()
	}

	if below == "" && len(l.ran) < 30 {
		l.Errorf("ran only the commands %v, want at least 30", l.ran)
	}
}

// gatherAll gathers the metrics, status, logs and files of the nodes.
func (l *leakTest) gatherAll() {
	for _, n := range l.cluster.Nodes {
		l.get(n, "GET", "/metrics", nil, nil)
		l.get(n, "GET", "/api/v1/cluster/status", nil, nil)
		l.must(n.Stop())
	}

	var own []string // files that are meant for secrets
	for _, n := range l.cluster.Nodes {
		own = append(own, filepath.Join(n.DataDir, "cluster.secret"))
	}
	own = append(own, filepath.Join(l.dir, "cluster", "cluster.secret"))

	lines := 0
	l.must(filepath.WalkDir(filepath.Join(l.dir, "cluster"), func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() || slices.Contains(own, path) {
			return err
		}

		data, err := os.ReadFile(path)
		lines += bytes.Count(data, []byte(`"msg":"request"`))
		var may []string
		// The state database and the Raft log are allowed to contain password hashes and the credentials for identity
		// providers.
		if strings.HasSuffix(strings.TrimSuffix(path, "-journal"), ".db") {
			may = []string{"carol's hash", "the bind password", "the client's secret"}
		}

		l.Gather(path, data, may...)
		return err
	}))

	if lines < 100 {
		l.Errorf("the nodes' logs contain %d requests, want at least 100; have the log files moved?", lines)
	}
}
