package main

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
)

// setupOptions are the flags of `pier setup` and `pier ca install`.
type setupOptions struct {
	dryRun      bool
	undo        bool
	fingerprint string
	root        string
	mirrors     []string
	mirrorPort  uint16
}

func newSetup() *cobra.Command {
	o := &setupOptions{}
	cmd := &cobra.Command{
		Use: "setup HOST:PORT…", Short: "Make this machine trust a registry, and pull through it",
		Long: "It installs the CA of a registry that runs with --tls auto. With --mirror, containerd, Docker 29,\n" +
			"Podman, CRI-O and k3s pull the images of those registries through Pier. Name all nodes: each machine\n" +
			"tries them in another order. Write http://HOST:PORT for a node without TLS.\n\n" +
			"It never replaces or removes a file that it didn't write, or that was edited since.\n\n" + fingerprintHelp,
		Example: "  sudo pier setup a.lan:5000 b.lan:5000 c.lan:5000 --mirror docker.io,quay.io\n" +
			"  sudo pier setup --undo",
		Args: func(cmd *cobra.Command, args []string) error {
			if !o.undo {
				return cobra.MinimumNArgs(1)(cmd, args)
			}
			if len(args)+len(o.mirrors) > 0 {
				return usageError("--undo removes all files that pier wrote; leave out the nodes and --mirror")
			}
			return nil
		},
		RunE: o.run,
	}
	o.addFlags(cmd)
	cmd.Flags().StringSliceVar(&o.mirrors, "mirror", nil,
		"registries to pull through Pier, such as docker.io,quay.io; replaces the last list")
	completeFlag(cmd, "mirror", "docker.io", "quay.io", "ghcr.io", "registry.k8s.io")
	cmd.Flags().Uint16Var(&o.mirrorPort, "mirror-port", 0, "port of the nodes' --mirror-listen, for Docker before 24.0.8")
	cmd.Flags().BoolVar(&o.undo, "undo", false, "remove the files that pier wrote on this machine")
	return cmd
}

func (o *setupOptions) addFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "print the files instead of writing them")
	cmd.Flags().StringVar(&o.fingerprint, "fingerprint", "", "SHA-256 fingerprint that the CA must have")
	cmd.Flags().StringVar(&o.root, "root", "/", "write below this directory")
	_ = cmd.Flags().MarkHidden("root")
}

// endpoint is a node as a client reaches it.
type endpoint struct {
	address     string // HOST:PORT
	plain       bool   // without TLS
	ca          []byte // PEM; nil if the node needs none
	fingerprint string // of ca
}

func (e endpoint) url() string {
	if e.plain {
		return "http://" + e.address
	}
	return "https://" + e.address
}

// atPort returns the nodes with another port, which has the same certificate. It returns none for the port 0.
func atPort(nodes []endpoint, port uint16) (out []endpoint) {
	for _, n := range nodes {
		if port != 0 {
			n.address = net.JoinHostPort(hostName(n.address), strconv.Itoa(int(port)))
			out = append(out, n)
		}
	}
	return out
}

// registryHost matches a host with an optional port. Such a name is safe in a path, and in quotes in TOML and YAML.
var registryHost = regexp.MustCompile(`^([A-Za-z0-9][\w.-]*|\[[0-9a-fA-F:.]+\])(:[0-9]+)?$`)

func (o *setupOptions) run(cmd *cobra.Command, args []string) error {
	files, err := openClientFiles(o.root, o.dryRun, cmd.OutOrStdout())
	if err != nil {
		return err
	}
	if o.undo {
		return files.undo()
	}
	for _, m := range o.mirrors {
		if !registryHost.MatchString(m) {
			return usageError("--mirror %q: want the host of a registry, such as docker.io", m)
		}
	}
	if o.mirrorPort != 0 && !slices.Contains(o.mirrors, "docker.io") {
		return usageError("--mirror-port is for Docker Hub; add --mirror docker.io")
	}
	nodes, err := o.endpoints(cmd, args)
	if err == nil {
		err = o.installCAs(cmd, files, slices.Concat(nodes, atPort(nodes, o.mirrorPort)))
	}
	if err != nil || len(o.mirrors) == 0 {
		return err
	}
	if err := o.installMirrors(cmd.OutOrStdout(), files, nodes); err != nil {
		return err
	}
	for _, warning := range mirrorWarnings(cmd.Context(), nodes, o.mirrors) {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", warning)
	}
	return nil
}

// endpoints parses the addresses of the nodes, and fetches their CAs.
func (o *setupOptions) endpoints(cmd *cobra.Command, args []string) (nodes []endpoint, err error) {
	for _, arg := range args {
		var e endpoint
		e.address, e.plain = strings.CutPrefix(strings.TrimPrefix(strings.TrimSuffix(arg, "/"), "https://"), "http://")
		if _, _, err := net.SplitHostPort(e.address); err != nil || !registryHost.MatchString(e.address) {
			return nil, usageError("%q: want HOST:PORT, as in image names", arg)
		}
		if slices.ContainsFunc(nodes, func(n endpoint) bool { return n.address == e.address }) {
			continue
		}
		if !e.plain {
			e.ca, e.fingerprint, err = checkedCA(cmd, e.address, o.fingerprint)
			if _, plain := errors.AsType[tls.RecordHeaderError](err); plain {
				err = fmt.Errorf("%s has no TLS; write http://%[1]s", e.address)
			}
		} else if len(o.mirrors) == 0 {
			err = usageError("%s has no CA to install; add --mirror to pull through it", arg)
		}
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, e)
	}
	return nodes, nil
}

// installCAs writes the CAs of the nodes. It writes nothing if another file is in the way.
func (o *setupOptions) installCAs(cmd *cobra.Command, files *clientFiles, nodes []endpoint) error {
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n endpoint) bool { return n.ca == nil })
	if len(nodes) == 0 {
		return nil
	}
	var all []clientFile
	var unconfirmed []string
	for _, n := range nodes {
		last, _ := os.ReadFile(filepath.Join(o.root, installedPath(n.address))) // missing before the first installation
		for _, f := range caFiles(n.address, n.ca) {
			other, err := files.conflict(f)
			if err != nil {
				return err
			}
			if other != nil && (last == nil || !bytes.Equal(other, last)) { // an earlier CA of the node may go
				return fmt.Errorf("%s has a certificate that pier didn't install; rename or remove the file, and try again",
					filepath.Join(o.root, f.path))
			}
			all = append(all, f)
		}
		if !o.dryRun && o.fingerprint == "" && !bytes.Equal(last, n.ca) && !slices.Contains(unconfirmed, n.fingerprint) {
			unconfirmed = append(unconfirmed, n.fingerprint)
		}
	}
	for _, fingerprint := range unconfirmed {
		question := "Does `pier ca -o json` on a node print the same fingerprint (" + fingerprint[:8] + "…)? Type yes: "
		if answer, err := ask(cmd, cmd.InOrStdin(), question); err != nil || answer != "yes" {
			return errors.New("nothing was written")
		}
	}
	for _, f := range all {
		if err := files.write(f); err != nil {
			return err
		}
	}
	fmt.Fprintf(cmd.OutOrStdout(), `
Docker, Podman, Skopeo, nerdctl and pier are ready.
%s
docker build, crane, oras, regctl, helm and curl need SSL_CERT_FILE=%s
`, containerdHint, filepath.Join(o.root, installedPath(nodes[0].address)))
	return nil
}

const containerdHint = `containerd needs config_path = "/etc/containerd/certs.d" in its configuration, ` +
	"and ctr --hosts-dir with that path."

// installMirrors writes the files that name the nodes as mirrors, and removes those of an earlier list. If another file
// is in the way, it prints what to add to that file, goes on, and returns an error at the end.
func (o *setupOptions) installMirrors(out io.Writer, files *clientFiles, nodes []endpoint) error {
	machine, _ := os.Hostname() // without these, the order is only less random
	id, _ := os.ReadFile(filepath.Join(o.root, "/etc/machine-id"))
	m := mirrorConfig{slices.Compact(slices.Sorted(slices.Values(o.mirrors))), orderFor(machine+string(id), nodes)}
	wanted := m.files()
	var skipped []string
	fmt.Fprintln(out)
	for _, f := range wanted {
		other, err := files.conflict(f)
		if other != nil {
			skipped = append(skipped, filepath.Join(o.root, f.path))
			fmt.Fprintf(out, "\n# %s: add this to %s\n%s\n", f.program, f.path, bytes.TrimPrefix(f.content, []byte(fileHeader)))
		} else if err == nil {
			err = files.write(f)
		}
		if err != nil {
			return err
		}
	}
	err := files.remove(func(path string) bool {
		return filepath.Base(path) == "hosts.toml" &&
			!slices.ContainsFunc(wanted, func(f clientFile) bool { return f.path == path })
	})
	if err != nil {
		return err
	}
	m.printHints(out, o.mirrorPort)
	if len(skipped) > 0 {
		return fmt.Errorf("pier didn't write %s, or it was edited since; add the lines above by hand",
			strings.Join(skipped, ", "))
	}
	return nil
}
