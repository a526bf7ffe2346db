package setup

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"pier/cmd/pier/cli"
	"pier/internal/shell"
)

var errMacOSMirror = errors.New("--mirror can't configure the virtual machine in which containers run on macOS; " +
	"run the command without --mirror, and then add Pier's URL to \"registry-mirrors\" in Docker Desktop, " +
	"under Settings > Docker Engine")

const macOSUndoHint = "If you have copied the CA to ~/.docker/certs.d, remove it there too."

func (o *setupOptions) isMacOS() bool { return o.system == "darwin" }

// filesFor returns the files that get a node's CA certificate. On macOS, container tools run in virtual machines, and
// don't read this machine's /etc.
func (o *setupOptions) filesFor(n endpoint) []clientFile {
	if o.isMacOS() {
		return []clientFile{{"pier", cli.InstalledPath(n.address), n.ca}}
	}
	return caFiles(n.address, n.ca)
}

// printMacOSSteps says how to make the container tools trust the nodes. The steps are left to the user, because they
// change a home directory, and this command runs as root.
func (o *setupOptions) printMacOSSteps(w io.Writer, nodes []endpoint) {
	fmt.Fprintln(w, "On macOS, this command sets up only pier itself. Docker and Podman need another step.")
	fmt.Fprintln(w, "\nFor Docker Desktop, run these commands without sudo, and restart Docker Desktop:")

	for _, n := range nodes {
		installed := filepath.Join(o.root, cli.InstalledPath(n.address))

		// Docker omits the default port from the names of images.
		dir := "~/.docker/certs.d/" + shell.Quote(strings.TrimSuffix(n.address, ":443"))
		fmt.Fprintf(w, "  mkdir -p %s && cp %s %[1]s\n", dir, shell.Quote(installed))
	}

	fmt.Fprintf(w, "\nFor Podman, follow %s/-/connect?client=podman\n", nodes[0].url())
}
