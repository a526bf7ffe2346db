//go:build e2e

package docker

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"pier/test/kit/wait"
)

// followReadme runs the README's Compose example as it is printed. The example ends by removing the deployment.
func (d deployment) followReadme(t *testing.T) {
	t.Cleanup(removeHelloImages)

	for _, command := range readmeCommands(t, d.dir, "Kill a node and keep pulling") {
		if strings.HasSuffix(command, "cluster status") {
			d.waitDegraded(t, command)
			continue
		}

		if _, err := try(d.dir, d.env, "sh", "-ec", command); err != nil {
			t.Fatal(err)
		}
	}
}

// waitDegraded repeats a status command until it reports the loss of node1. If node1 was the leader, the other nodes
// have to elect a new one first.
func (d deployment) waitDegraded(t *testing.T, command string) {
	t.Helper()

	wait.Until(t, healthLimit, "a degraded cluster", func() error {
		out, err := try(d.dir, d.env, "sh", "-ec", command)
		if !strings.Contains(out, ": degraded") || !strings.Contains(out, "node1 does not answer") {
			return fmt.Errorf("the command printed %q (%v), want a degraded cluster in which node1 doesn't answer", out, err)
		}
		return nil
	})
}

// readmeCommands returns the lines of the sh blocks in one section of the README in dir.
func readmeCommands(t *testing.T, dir, heading string) []string {
	t.Helper()

	readme, err := os.ReadFile(filepath.Join(dir, "README.md"))
	if err != nil {
		t.Fatal(err)
	}

	_, rest, _ := strings.Cut(string(readme), "\n## "+heading+"\n")
	section, _, _ := strings.Cut(rest, "\n## ")

	var commands []string
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)\n```").FindAllStringSubmatch(section, -1) {
		commands = append(commands, strings.Split(block[1], "\n")...)
	}
	if len(commands) == 0 {
		t.Fatalf("README.md has no commands under the heading %q, want at least one", heading)
	}

	return commands
}
