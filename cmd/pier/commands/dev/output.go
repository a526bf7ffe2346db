package dev

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/demo"
	"pier/cmd/pier/node"
	"pier/internal/shell"
)

// goRunBinary matches the two places from which `go run` starts a binary: a temporary directory and the build cache.
var goRunBinary = regexp.MustCompile(`/(go-build\d+/b\d+/exe|[0-9a-f]{64}-d)/pier$`)

// announce prints how to use the cluster whose data is in dir. invitation suggests a first step. The printed commands
// must work in another terminal, whatever its working directory is.
func announce(out io.Writer, nodes []*node.Node, dir, invitation string) error {
	hints, err := commandHints(nodes[0], dir)
	if err != nil {
		return err
	}

	headline := fmt.Sprintf("%d nodes are ready:", len(nodes))
	if len(nodes) == 1 {
		headline = "1 node is ready:"
	}

	fmt.Fprintln(out, headline)
	for _, n := range nodes {
		fmt.Fprintln(out, "  "+n.URL())
	}

	fmt.Fprintf(out, "\n%s\n\n%s\n\nPress Ctrl-C to stop.\n", invitation, hints)
	return nil
}

// commandHints shows how to run pier commands against a node of the cluster whose data is in dir. It prefers the node's
// address, which is the same in every run. It uses the data directory where an anonymous client would be refused.
func commandHints(n *node.Node, dir string) (string, error) {
	dataDir, err := filepath.Abs(filepath.Join(dir, n.Name()))
	if err != nil {
		return "", err
	}
	dataDirFlag := "--data-dir " + shell.Quote(dataDir)

	pier, workDir := selfCommand()
	lines := []string{"Check the cluster from a second terminal:"}
	if workDir != "" {
		lines = append(lines, "  cd "+shell.Quote(workDir))
	}

	if n.RequiresAuthentication() {
		lines = append(lines, "  "+pier+" cluster status "+dataDirFlag)
	} else {
		lines = append(lines,
			"  "+pier+" cluster status --server "+shell.Quote(n.Address()),
			"",
			"Administrative commands need the data directory instead of the address:",
			"  "+pier+" user ls "+dataDirFlag,
		)
	}

	return strings.Join(lines, "\n"), nil
}

// selfCommand returns the shell command that starts this binary. workDir is the directory in which the command must
// run, or "" if the command works anywhere.
func selfCommand() (command, workDir string) {
	binary, err := os.Executable()
	if err != nil || isPierInPath(binary) {
		return "pier", ""
	}

	workDir, err = os.Getwd()
	inSourceRoot := err == nil && !cli.IsMissing("cmd/pier/main.go")
	if inSourceRoot && goRunBinary.MatchString(binary) {
		return "go run ./cmd/pier", workDir
	}

	return shell.Quote(binary), ""
}

// isPierInPath reports whether typing `pier` starts the given binary, rather than nothing or another version.
func isPierInPath(binary string) bool {
	path, err := exec.LookPath("pier")
	if err != nil {
		return false
	}

	found, err := os.Stat(path)
	if err != nil {
		return false
	}

	own, err := os.Stat(binary)
	return err == nil && os.SameFile(found, own)
}

// pushInvitation suggests a first push, unless users from an earlier run would make an anonymous push fail.
func pushInvitation(nodes []*node.Node) string {
	if nodes[0].RequiresAuthentication() {
		return "This cluster requires authentication. Log in with an account that you added in an earlier run."
	}

	invitation := "Open any address in a browser. Push an image to one node, and pull it from another:"
	if len(nodes) == 1 {
		invitation = "Open the address in a browser. Push an image, and pull it again:"
	}

	pushed := nodes[0].Address() + "/hello:1"
	pulled := nodes[len(nodes)-1].Address() + "/hello:1"
	return invitation + "\n" +
		`  printf 'FROM scratch\nLABEL from=pier\n' | docker build -q -t ` + pushed + " -\n" +
		"  docker push " + pushed + "\n" +
		"  docker pull " + pulled
}

func demoInvitation(url, password string) string {
	return "All images, teams and vulnerabilities in this demo are made-up examples.\n" +
		"Open " + url + "/-/login, and log in with the password " + password + " as one of:\n" +
		"  " + demo.Admin + "  the administrator, who sees everything\n" +
		"  " + demo.ShopOwner + "  the owner of the shop team\n" +
		"  " + demo.PaymentsOwner + "    the owner of the payments team\n" +
		"  " + demo.Developer + "  a developer who can only pull"
}
