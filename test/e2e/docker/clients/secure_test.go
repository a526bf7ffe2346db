//go:build e2e

package clients

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"pier/test/kit/wait"
)

// The test follows "Secure the registry" and "Connect a client" in docs/guides/install.md, on three machines and a
// separate client. Then it tests each client program with the secured cluster.
func TestClientsPushAndPullWithTLSAndLogin(t *testing.T) {
	if !inLAN(t) {
		return
	}
	startEngines(t)
	startNodes(t)
	person := t.TempDir()
	t.Setenv("HOME", person)
	t.Run("the operator", addUsersAndGrants)
	t.Run("the client", firstSteps)
	t.Run("a robot", checkRobot)
	t.Run("a disabled user", checkDisabledUser)
	t.Run("from elsewhere", checkRemoteLogin)
	t.Run("programs", programs)
	t.Run("a new secret", checkSecretRotation)
}

const (
	rootPassword  = "correct horse"
	alicePassword = "battery: staple"
)

// addUsersAndGrants creates the first users at a terminal, and gives them permissions.
func addUsersAndGrants(t *testing.T) {
	must := must(t)
	wantOutput(t, must(runAtTerminal(home("node1"), "ip netns exec node1 pier user add root", rootPassword, rootPassword)),
		"administrator")
	wantOutput(t,
		must(runAtTerminal(home("node2"), "ip netns exec node2 pier user add alice", alicePassword, alicePassword)),
		"added alice")
	must(runOn("node3", "pier", "access", "grant", "alice", "push", "team/**"))
	must(runOn("node1", "pier", "access", "grant", "anonymous", "pull", "public/**"))
	wantOutput(t, must(runOn("node2", "pier", "access", "explain", "alice", "push", "team/app")),
		`^yes: alice push team/\*\*$`)
}

// firstSteps sets up Docker on a new client machine: it installs the CA, logs in and pushes. It also checks that a push
// fails before the CA is installed.
func firstSteps(t *testing.T) {
	must := must(t)
	local := dockerImage(t, "app")
	remote := names()[0] + "/team/app:1"
	must(attempt("/", nil, "", "docker", "tag", local, remote))
	wantCommandRefused(t, "docker, CA not trusted", "x509", "docker", "push", remote)

	print := regexp.MustCompile(`"fingerprint": "([0-9a-f]+)"`).
		FindStringSubmatch(must(runOn("node3", "pier", "cluster", "ca", "-o", "json")))
	if print == nil {
		t.Fatal("the output of pier cluster ca contains no fingerprint, want one")
	}
	shown := must(runAtTerminal("/", "pier setup "+names()[0], "yes"))
	wantOutput(t, shown, "fingerprint "+print[1])
	must(attempt("/", nil, "", "pier", "setup", names()[1], names()[2], "--fingerprint", print[1]))

	wantOutput(t, must(runAtTerminal("/", "docker login "+names()[0], "alice", alicePassword)), "Login Succeeded")
	must(attempt("/", nil, "", "docker", "push", remote))
	wantOutput(t, must(runAtTerminal("/", "docker login "+names()[1], "alice", alicePassword)), "Login Succeeded")
	pulled := names()[1] + "/team/app:1"
	must(attempt("/", nil, "", "docker", "rmi", local, remote))
	must(attempt("/", nil, "", "docker", "pull", pulled))
	must(attempt("/", nil, "", "docker", "rmi", pulled))
}

// checkRobot checks that a new robot can push with its secret to its own repository, and to no other.
func checkRobot(t *testing.T) {
	must := must(t)
	secret := must(runOn("node1", "pier", "robot", "add", "ci", "--grant", "push:team/app", "--expires", "90d"))
	env := []string{"DOCKER_CONFIG=" + t.TempDir()}
	wantOutput(t, must(attempt("/", env, secret, "docker", "login", "-u", "ci", "--password-stdin", names()[2])),
		"Login Succeeded")
	local := dockerImage(t, "robot")
	for _, to := range []string{names()[2] + "/team/app:2", names()[2] + "/team/other:1"} {
		must(attempt("/", nil, "", "docker", "tag", local, to))
	}
	must(attempt("/", env, "", "docker", "push", names()[2]+"/team/app:2"))
	must(runOn("node2", "pier", "robot", "rotate", "ci", "--grace", "1h")) // the old secret stays valid for an hour
	must(attempt("/", env, "", "docker", "push", names()[2]+"/team/app:2"))
	refusedWith(t, env, "robot, another repository", "ci has no push permission on team/other", "docker", "push",
		names()[2]+"/team/other:1")
}

// checkDisabledUser checks that a disabled user's tokens and password are refused on all nodes, and that the audit log
// shows it.
func checkDisabledUser(t *testing.T) {
	must := must(t)
	follow := followAuditLog(t)

	must(runOn("node1", "pier", "user", "disable", "alice"))
	wait.Until(t, 30*time.Second, "node2 refuses alice's token", func() error {
		if out, err := attempt("/", nil, "", "docker", "pull", names()[1]+"/team/app:1"); err == nil {
			return &missing{out}
		}
		return nil
	})

	wantCommandRefused(t, "docker, disabled user pulls", "unauthorized", "docker", "pull", names()[1]+"/team/app:1")
	wantCommandRefused(t, "docker, disabled user logs in", "unauthorized: unknown user or wrong password",
		"sh", "-c", "printf '%s' '"+alicePassword+"' | docker login -u alice --password-stdin "+names()[2])

	for _, line := range []string{
		`node1 +operator .* 200 .* POST /api/v1/access/change alice disabled=true`, `node3 .* 401 .* GET token`,
	} {
		wait.Until(t, 30*time.Second, "the audit log has "+line, func() error { return follow(line) })
	}

	must(runOn("node2", "pier", "user", "enable", "alice"))
}

// followAuditLog runs pier audit ls --follow. The returned function returns an error until the output has a matching
// line.
func followAuditLog(t *testing.T) func(string) error {
	t.Helper()
	path := filepath.Join(t.TempDir(), "audit")
	background(t, home("node2"), "pier audit ls", "sh", "-c", "exec ip netns exec node2 pier audit ls -f -o wide >"+path)
	return func(line string) error {
		data, err := os.ReadFile(path)
		if err == nil && !regexp.MustCompile(line).Match(data) {
			err = &missing{string(data)}
		}
		return err
	}
}

type missing struct{ text string }

func (m *missing) Error() string { return "unexpected output:\n" + m.text }

// checkRemoteLogin checks that an administrator can log in from the client.
func checkRemoteLogin(t *testing.T) {
	must := must(t)
	server := "https://" + names()[1]
	wantOutput(t, must(runAtTerminal("/", "pier --server "+server+" auth login", "root", rootPassword)),
		"logged in to "+server+" as root")
	wantOutput(t, must(attempt("/", nil, "", "pier", "--server", server, "user", "ls")), `alice +active`)
}

// checkSecretRotation replaces the cluster's secret, and with it the CA. Every program must work with the old CA, and
// with the new CA after its installation.
func checkSecretRotation(t *testing.T) {
	must := must(t)
	wantOutput(t, must(runOn("node2", "pier", "cluster", "secret", "rotate")), "every node uses the new secret")
	t.Run("with the old CA", func(t *testing.T) { everyProgram(t, "old") })
	print := regexp.MustCompile(`"fingerprint": "([0-9a-f]+)"`).
		FindStringSubmatch(must(runOn("node3", "pier", "cluster", "ca", "-o", "json")))
	if print == nil {
		t.Fatal("the output of pier cluster ca contains no fingerprint, want one")
	}
	must(attempt("/", nil, "", "pier", "setup", names()[0], names()[1], names()[2], "--fingerprint", print[1]))
	t.Run("with the new CA", func(t *testing.T) { everyProgram(t, "new") })
}

// everyProgram logs in with each client, pushes to one node and pulls from another.
func everyProgram(t *testing.T, tag string) {
	for name, c := range all() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			must, c := must(t), c(t, newKit(t))
			// Helm needs the repository's name to end with the chart's name.
			repo := "team/" + tag + "/" + name
			must(c.login(names()[0], name, passwordOf(name)))
			must(c.push(names()[0], repo))
			must(c.login(names()[1], name, passwordOf(name)))
			t.Logf("%s, pull from another node: %s", name, lastLine(must(c.pull(names()[1], repo))))
		})
	}
}

// dockerImage creates an image with one layer in the engine.
func dockerImage(t *testing.T, name string) string {
	t.Helper()
	dir := t.TempDir()
	noise := make([]byte, 200<<10)
	// crypto/rand.Read never fails.
	_, _ = rand.Read(noise)
	if err := os.WriteFile(filepath.Join(dir, "noise"), noise, 0o644); err != nil {
		t.Fatal(err)
	}
	must(t)(attempt(dir, nil, "", "sh", "-c", "tar -c noise | docker import - local/"+name+":1"))
	return "local/" + name + ":1"
}

// wantOutput checks that a program's output matches a regular expression.
func wantOutput(t *testing.T, printed, pattern string) {
	t.Helper()
	if !regexp.MustCompile(pattern).MatchString(strings.ReplaceAll(printed, "\r", "")) {
		t.Errorf("the command printed %q, want a match for %s", printed, pattern)
	}
}

// wantCommandRefused checks that a program fails with a matching message, and logs the message.
func wantCommandRefused(t *testing.T, what, pattern, name string, args ...string) {
	t.Helper()
	refusedWith(t, nil, what, pattern, name, args...)
}

func refusedWith(t *testing.T, env []string, what, pattern, name string, args ...string) {
	t.Helper()
	out, err := attempt("/", env, "", name, args...)
	if err == nil {
		t.Errorf("%s: the command succeeded and printed %q, want a refusal", what, out)
		return
	}
	wantOutput(t, out, pattern)
	t.Logf("message: %s: %s", what, errorLines(out))
}

// errorLines returns the lines of a program's output that look like errors.
func errorLines(out string) string {
	var lines []string
	for line := range strings.SplitSeq(out, "\n") {
		if regexp.MustCompile(`(?i)error|denied|unauthorized|forbidden|fail|invalid|x509|insufficient`).MatchString(line) {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, " | ")
}
