package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/creack/pty"
	"github.com/jedib0t/go-pretty/v6/text"
	"github.com/rogpeppe/go-internal/testscript"
	"github.com/spf13/cobra"

	"pier/api/client"
)

const terminalWidth = 80

// runInTerminal runs pier with its output on a pseudoterminal, and returns what the terminal has received.
func runInTerminal(args ...string) (string, error) {
	screen, terminal, err := pty.Open()
	if err != nil {
		return "", err
	}
	defer screen.Close()

	if err := pty.Setsize(terminal, &pty.Winsize{Cols: terminalWidth, Rows: 24}); err != nil {
		return "", err
	}

	exited := make(chan int, 1)
	go func() {
		exited <- run(context.Background(), args, terminal, terminal)
		_ = terminal.Close()
	}()

	// Ignore the error, because Linux reports the end of a pseudoterminal's output as EIO.
	received, _ := io.ReadAll(screen)
	code := <-exited

	// If the terminal is closed during a read, Linux can report the end before it has delivered the last write.
	rest, _ := io.ReadAll(screen)
	received = append(received, rest...)

	if code != 0 {
		return "", fmt.Errorf("%v exits with %d: %s", args, code, received)
	}
	return strings.ReplaceAll(string(received), "\r\n", "\n"), nil
}

// inTerminal implements the script command `terminal ARGS…`, which runs pier in a terminal, for $PIER_DATA_DIR.
func inTerminal(ts *testscript.TestScript, _ bool, args []string) {
	fmt.Fprint(ts.Stdout(), terminalOutput(ts, args))
}

func terminalOutput(ts *testscript.TestScript, args []string) string {
	shown, err := runInTerminal(append(args, "--data-dir", ts.MkAbs(ts.Getenv("PIER_DATA_DIR")))...)
	ts.Check(err)
	return shown
}

// listsFit implements the script command `lists-fit`, which checks that no list of the demo's data wraps, and that -q
// prints names for every list that has rows.
func listsFit(ts *testscript.TestScript, _ bool, _ []string) {
	fit := func(args []string) string {
		shown := terminalOutput(ts, args)
		if text.LongestLineLen(shown) > terminalWidth {
			ts.Fatalf("the output of pier %v is wider than the terminal:\n%s", args, shown)
		}
		return shown
	}

	for _, line := range []string{
		"audit ls", "audit events", "scan find --severity low", "scan find lib", "image history example-shop/web:latest",
		"storage gc", "storage scrub",
		"webhook deliveries example-deploy", "policy explain example-payments/api", "cluster secret status",
		"policy test example-shop/**",
	} {
		fit(strings.Fields(line))
	}

	arguments := map[string][]string{
		"pier image ls": {"example-payments/api"}, "pier auth token ls": {"--all"}, "pier backup ls": {ts.MkAbs("backups")},
	}

	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
		if cmd.Flag("quiet") == nil {
			return
		}

		args := append(strings.Fields(cmd.CommandPath())[1:], arguments[cmd.CommandPath()]...)
		hasRows := strings.Count(fit(args), "\n") > 1
		if names := fit(append(args, "-q")); hasRows != (names != "") || strings.ContainsAny(names, " \x1b") {
			ts.Fatalf("pier %v -q prints %q, want plain names exactly when the list has rows", args, names)
		}
	}
	visit(newRoot())
}

// respondWith points the commands at a server that gives the same response to all requests.
func respondWith(t *testing.T, response any) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(response)
	}))
	t.Cleanup(server.Close)
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv("PIER_SERVER", server.URL)
}

func TestEscapeSequencesFromServerDoNotReachTerminal(t *testing.T) {
	respondWith(t, client.Status{
		Quorum: true, Healthy: true, TakesPushes: true, ClusterID: "\x1b[2J",
		Nodes: []client.NodeStatus{{Name: "a\nforged\tb", State: "dead\x1b[8m\u009b\r"}},
	})

	for _, c := range []struct {
		term, noColor string
		escapes       int
	}{{"xterm", "", 2}, {"xterm", "0", 0}, {"dumb", "", 0}} {
		t.Setenv("TERM", c.term)
		t.Setenv("NO_COLOR", c.noColor)

		shown, err := runInTerminal("cluster", "ls")
		isClean := strings.Contains(shown, "a forged b") && strings.Contains(shown, `dead\u001b[8m\u009b\u000d`)
		if err != nil || !isClean || strings.Count(shown, "\x1b") != c.escapes {
			t.Errorf("%+v: output = %q, %v, want sanitized names and %d escape sequences", c, shown, err, c.escapes)
		}
	}

	var names strings.Builder
	if code := run(t.Context(), []string{"cluster", "ls", "-q"}, &names, io.Discard); code != 1 || names.Len() > 0 {
		t.Errorf("-q with an unsafe name exits with %d and prints %q, want 1 and no output", code, names.String())
	}
}

func TestTerminalMeasuresWideCharacters(t *testing.T) {
	respondWith(t, []client.Namespace{{Name: "결제팀", Owners: []string{strings.Repeat("가", 50)}}})

	want := "NAME    REPOSITORIES  QUOTA  OWNERS\n" +
		"결제팀  0             -      " + strings.Repeat("가", 25) + "…\n" +
		"(shortened; -o wide shows everything)\n"
	if shown, err := runInTerminal("namespace", "ls"); shown != want {
		t.Errorf("pier namespace ls (error: %v) printed\n%swant\n%s", err, shown, want)
	}
}

func TestQuietIgnoresTheDefaultLimit(t *testing.T) {
	var page client.Tags
	for i := range 60 {
		page.Tags = append(page.Tags, client.Tag{Name: fmt.Sprint(i)})
	}
	respondWith(t, page)

	if shown, err := runInTerminal("image", "ls", "app", "-q"); strings.Count(shown, "app:") != 60 {
		t.Errorf("pier image ls -q printed %q, %v, want all 60 tags", shown, err)
	}
}
