package setup

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"pier/cmd/pier/cli"
)

var errMacOSMirror = errors.New("--mirror can't configure the virtual machine in which containers run on macOS; " +
	"run the command without --mirror, and then add Pier's URL to \"registry-mirrors\" in Docker Desktop, " +
	"under Settings > Docker Engine")

const macOSUndoHint = `If you have added "Pier registry CA" to the keychain, delete it in Keychain Access.`

func (o *setupOptions) isMacOS() bool { return o.system == "darwin" }

// filesFor returns the files that get a node's CA certificate. On macOS, container tools run in virtual machines, and
// don't read this machine's /etc.
func (o *setupOptions) filesFor(n endpoint) []clientFile {
	if o.isMacOS() {
		return []clientFile{{"pier", cli.InstalledPath(n.address), n.ca}}
	}
	return caFiles(n.address, n.ca)
}

// printMacOSSteps says how to make the container tools trust the nodes. A CA in the keychain can vouch for any website,
// so that decision is left to the user.
func (o *setupOptions) printMacOSSteps(w io.Writer, nodes []endpoint) {
	path := func(n endpoint) string { return filepath.Join(o.root, cli.InstalledPath(n.address)) }

	fmt.Fprintln(w, "On macOS, this command sets up only pier itself. Docker and Podman need another step.")
	fmt.Fprintln(w, "\nFor Docker Desktop, add the CA to the keychain, and restart Docker Desktop.")
	fmt.Fprintln(w, "This Mac then trusts the CA for every website:")

	printed := map[string]bool{}
	for _, n := range nodes {
		if !printed[n.fingerprint] {
			fmt.Fprintf(w, "  sudo security add-trusted-cert -d -r trustRoot -k /Library/Keychains/System.keychain '%s'\n",
				path(n))
		}
		printed[n.fingerprint] = true
	}

	fmt.Fprintf(w, "\nFor Podman, do the same, and also follow %s/-/connect?client=podman inside `podman machine ssh`.\n",
		nodes[0].url())
}
