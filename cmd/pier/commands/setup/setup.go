// Package setup implements `pier setup`, which prepares a machine to pull from Pier.
package setup

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// setupOptions holds the flags of `pier setup`.
type setupOptions struct {
	dryRun      bool
	verbose     bool
	undo        bool
	noFallback  bool
	fingerprint string
	root        string
	system      string
	mirrors     []string
	mirrorPort  uint16
}

// New returns the `pier setup` command.
func New() *cobra.Command {
	o := &setupOptions{}

	cmd := &cobra.Command{
		Use:   "setup HOST:PORT…",
		Short: "Make this client machine trust a registry or use it as a mirror",
		Long: "The command installs the CA certificate of a registry that runs with --tls auto. With --mirror, it\n" +
			"also configures containerd, Docker 29, Podman, CRI-O and k3s to use Pier as a pull-through cache for\n" +
			"the listed registries.\n\n" +
			"List all nodes of the cluster, because each machine tries them in a different order. Write\n" +
			"http://HOST:PORT for a node without TLS.\n\n" +
			"Clients fall back to the original registry when Pier is down or refuses an image. --no-fallback\n" +
			"prevents that for containerd, Podman and CRI-O, and stays in force until --undo.\n\n" +
			"The command never replaces or removes a file that someone else has written or edited, and never\n" +
			"overrides what such a file says about a registry.\n\n" +
			"The CA certificate is fetched over a connection that can't be verified yet. To be sure\n" +
			"that it is genuine, compare its fingerprint with the one that `pier cluster ca -o json` prints\n" +
			"on a node, or pass that fingerprint with --fingerprint.",
		Example: "  sudo pier setup registry.lan:5000 --fingerprint 3f0c…\n" +
			"  sudo pier setup a.lan:5000 b.lan:5000 c.lan:5000 --mirror docker.io,quay.io\n" +
			"  sudo pier setup --undo",
		Args: o.checkArgs,
		RunE: o.run,
	}

	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "print the files instead of writing them")
	cmd.Flags().BoolVar(&o.verbose, "verbose", false, "list all files, and the steps for clients that aren't installed")
	cmd.Flags().StringVar(&o.fingerprint, "fingerprint", "", "SHA-256 fingerprint that the CA must have")
	cmd.Flags().StringVar(&o.root, "root", "/", "write the files below this directory")
	cli.MarkFlagInternal(cmd, "root")
	cmd.Flags().StringVar(&o.system, "os", runtime.GOOS, "write the files for this operating system")
	cli.MarkFlagInternal(cmd, "os")

	cmd.Flags().StringSliceVar(&o.mirrors, "mirror", nil,
		"registries to pull through Pier, such as docker.io,quay.io; replaces the previous list")
	cli.CompleteFlag(cmd, "mirror", "docker.io", "quay.io", "ghcr.io", "registry.k8s.io")
	cmd.Flags().Uint16Var(&o.mirrorPort, "mirror-port", 0, "port of the nodes' --mirror-listen, for Docker before 24.0.8")
	cmd.Flags().BoolVar(&o.noFallback, "no-fallback", false, "pull from the mirrored registries only through Pier")
	cmd.Flags().BoolVar(&o.undo, "undo", false, "remove the files that pier wrote on this machine")

	return cmd
}

func (o *setupOptions) checkArgs(cmd *cobra.Command, args []string) error {
	if !o.undo {
		return cobra.MinimumNArgs(1)(cmd, args)
	}

	settings := []string{"mirror", "mirror-port", "no-fallback", "fingerprint"}
	if len(args) > 0 || slices.ContainsFunc(settings, cmd.Flags().Changed) {
		return cli.UsageError("--undo removes all files that pier wrote; leave out the nodes and their flags")
	}

	return nil
}

// endpoint describes how a client connects to one node.
type endpoint struct {
	// address has the form HOST:PORT.
	address string
	// plain is true if the node serves HTTP without TLS.
	plain bool
	// ca is the PEM certificate that clients must install to trust the node, or nil if they need none.
	ca []byte
	// fingerprint is the SHA-256 fingerprint of the CA certificate, in hex.
	fingerprint string
}

func (e endpoint) url() string {
	if e.plain {
		return "http://" + e.address
	}
	return "https://" + e.address
}

// atPort returns the endpoints of the same nodes on another port, where they present the same certificates. It returns
// nil if port is 0.
func atPort(nodes []endpoint, port uint16) []endpoint {
	if port == 0 {
		return nil
	}

	var endpoints []endpoint
	for _, n := range nodes {
		n.address = net.JoinHostPort(cli.HostName(n.address), strconv.Itoa(int(port)))
		endpoints = append(endpoints, n)
	}

	return endpoints
}

func (o *setupOptions) run(cmd *cobra.Command, args []string) error {
	files, err := openClientFiles(o.root, o.dryRun, cmd.OutOrStdout())
	if err != nil {
		return err
	}

	files.verbose = o.verbose || o.dryRun

	if o.undo {
		if o.isMacOS() {
			fmt.Fprintln(files.out, macOSUndoHint)
		}
		return files.undo()
	}

	if err := o.checkFlags(cmd); err != nil {
		return err
	}

	nodes, err := o.endpoints(cmd, args)
	if err != nil {
		return err
	}

	allEndpoints := slices.Concat(nodes, atPort(nodes, o.mirrorPort))
	if len(o.mirrors) == 0 {
		if err := o.installCAs(cmd, files, allEndpoints); err != nil {
			return err
		}

		files.printSummary()
		return nil
	}

	registries := slices.Compact(slices.Sorted(slices.Values(o.mirrors)))
	report := probeMirrors(cmd.Context(), nodes, registries)

	plan, err := planMirrors(files, mirrorConfig{
		registries: registries,
		prefixes:   report.prefixes,
		nodes:      orderFor(o.machineID(), nodes),
		noFallback: o.noFallback,
	})
	if err != nil {
		return err
	}

	if err := o.installCAs(cmd, files, allEndpoints); err != nil {
		return err
	}
	if err := plan.install(o.mirrorPort); err != nil {
		return err
	}

	for _, warning := range report.warnings {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", warning)
	}

	return nil
}

func (o *setupOptions) checkFlags(cmd *cobra.Command) error {
	if cmd.Flags().Changed("fingerprint") && strings.Trim(o.fingerprint, ":") == "" {
		return cli.UsageError("--fingerprint is empty; `pier cluster ca -o json` on a node prints the fingerprint")
	}

	if cmd.Flags().Changed("no-fallback") && !o.noFallback {
		return cli.UsageError("--no-fallback can't be turned off; run `pier setup --undo`, and set the machine up again")
	}
	if o.noFallback && len(o.mirrors) == 0 {
		return cli.UsageError("--no-fallback applies to mirrored registries; add --mirror")
	}

	if o.isMacOS() && len(o.mirrors) > 0 {
		return errMacOSMirror
	}

	for _, m := range o.mirrors {
		if !client.IsRegistryHost(m) {
			return cli.UsageError("--mirror %q: want the host of a registry, such as docker.io", m)
		}
	}

	if o.mirrorPort != 0 && !slices.Contains(o.mirrors, "docker.io") {
		return cli.UsageError("--mirror-port is for Docker Hub; add --mirror docker.io")
	}

	return nil
}

// endpoints parses the addresses of the nodes, drops duplicates, and fetches each node's CA certificate.
func (o *setupOptions) endpoints(cmd *cobra.Command, args []string) ([]endpoint, error) {
	var nodes []endpoint

	for _, arg := range args {
		node, err := parseEndpoint(arg)
		if err != nil {
			return nil, err
		}

		isDuplicate := slices.ContainsFunc(nodes, func(n endpoint) bool { return n.address == node.address })
		if isDuplicate {
			continue
		}

		if node.plain && len(o.mirrors) == 0 {
			return nil, cli.UsageError("%s has no CA to install; add --mirror to pull through it", arg)
		}

		if node.plain && o.fingerprint != "" {
			return nil, cli.UsageError("%s has no TLS, so --fingerprint can't be checked; leave out http:// or the flag", arg)
		}

		if !node.plain {
			node.ca, node.fingerprint, err = checkedCA(cmd, node.address, o.fingerprint)
			if _, lacksTLS := errors.AsType[tls.RecordHeaderError](err); lacksTLS {
				return nil, fmt.Errorf("%s has no TLS; write http://%[1]s", node.address)
			}
			if err != nil {
				return nil, err
			}
		}

		nodes = append(nodes, node)
	}

	return nodes, nil
}

// parseEndpoint parses HOST:PORT, optionally preceded by http:// or https://.
func parseEndpoint(arg string) (endpoint, error) {
	address := strings.TrimSuffix(arg, "/")
	address = strings.TrimPrefix(address, "https://")
	address, plain := strings.CutPrefix(address, "http://")

	if _, _, err := net.SplitHostPort(address); err != nil || !client.IsRegistryHost(address) {
		return endpoint{}, cli.UsageError("%q: want HOST:PORT, as in image names", arg)
	}

	return endpoint{address: address, plain: plain}, nil
}

// installCAs installs the nodes' CA certificates for all container tools. Nothing is written if a certificate that pier
// didn't install would be overwritten, or if the user doesn't confirm a new fingerprint.
func (o *setupOptions) installCAs(cmd *cobra.Command, files *clientFiles, nodes []endpoint) error {
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n endpoint) bool { return n.ca == nil })
	if len(nodes) == 0 {
		return nil
	}

	var all []clientFile
	var unconfirmed []string
	for _, n := range nodes {
		// The file doesn't exist before the first installation, which leaves previousCA nil.
		previousCA, _ := os.ReadFile(filepath.Join(o.root, cli.InstalledPath(n.address)))

		for _, f := range o.filesFor(n) {
			if err := o.checkReplaceable(files, f, previousCA); err != nil {
				return err
			}
			all = append(all, f)
		}

		needsConfirmation := !o.dryRun && o.fingerprint == "" && !bytes.Equal(previousCA, n.ca)
		if needsConfirmation && !slices.Contains(unconfirmed, n.fingerprint) {
			unconfirmed = append(unconfirmed, n.fingerprint)
		}
	}

	for _, fingerprint := range unconfirmed {
		question := "Does `pier cluster ca -o json` on a node print the same fingerprint (" + fingerprint + ")? Type yes: "
		if answer, err := cli.Ask(cmd, cmd.InOrStdin(), question); err != nil || answer != "yes" {
			return errors.New("the CA's fingerprint wasn't confirmed, so nothing was written")
		}
	}

	for _, f := range all {
		if err := files.write(f); err != nil {
			return err
		}
	}

	if o.isMacOS() {
		o.printMacOSSteps(files.out, nodes)
	} else {
		o.printLinuxSteps(files, nodes)
	}
	return nil
}

// printLinuxSteps says which clients now trust the nodes, and what the others still need.
func (o *setupOptions) printLinuxSteps(files *clientFiles, nodes []endpoint) {
	if !o.dryRun {
		fmt.Fprintln(files.out, "Docker, Podman, Skopeo, nerdctl and pier now trust the registry.")
	}
	if files.wantsHintFor("containerd") {
		fmt.Fprintln(files.out, containerdHint)
	}
	fmt.Fprintln(files.out, "docker build and buildctl need BUILDKIT_NO_CLIENT_TOKEN=true.")
	fmt.Fprintf(files.out, "For this registry, give oras and helm --ca-file, and curl --cacert, with %s\n",
		filepath.Join(o.root, cli.InstalledPath(nodes[0].address)))
}

// checkReplaceable returns an error if writing f would overwrite a certificate that pier didn't install. A copy of the
// node's previous CA certificate may always be replaced.
func (o *setupOptions) checkReplaceable(files *clientFiles, f clientFile, previousCA []byte) error {
	existing, err := files.conflict(f)
	if err != nil {
		return err
	}

	isPreviousCA := previousCA != nil && bytes.Equal(existing, previousCA)
	if existing == nil || isPreviousCA {
		return nil
	}

	return fmt.Errorf("%s contains a certificate that pier didn't install; rename or remove the file, and try again",
		filepath.Join(o.root, f.path))
}

const containerdHint = `containerd needs config_path = "/etc/containerd/certs.d" in its configuration, ` +
	"and ctr --hosts-dir with that path."

// machineID returns a string that distinguishes this machine from others. It ignores errors, because the string only
// serves to spread the machines' pulls over the nodes.
func (o *setupOptions) machineID() string {
	hostname, _ := os.Hostname()
	id, _ := os.ReadFile(filepath.Join(o.root, "/etc/machine-id"))

	return hostname + string(id)
}
