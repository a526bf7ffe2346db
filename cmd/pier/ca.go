package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/disk"
)

func newCA() *cobra.Command {
	o := &controlOptions{}
	cmd := &cobra.Command{
		Use: "ca", Short: "Print the registry's CA certificate (--tls auto)", Args: cobra.NoArgs,
		Example: "  pier ca > registry-ca.crt\n  pier ca install registry.lan:5000",
		RunE: fetch(o, client.GetCA, func(w io.Writer, ca client.CA) {
			fmt.Fprintln(w, strings.TrimRight(ca.PEM, "\n"))
		}),
	}
	o.addFlags(cmd)
	cmd.AddCommand(newCAInstall())
	return cmd
}

type caInstallOptions struct {
	dryRun      bool
	fingerprint string
	root        string
	confirmed   string // fingerprint that the user has confirmed
}

func newCAInstall() *cobra.Command {
	o := &caInstallOptions{}
	cmd := &cobra.Command{
		Use: "install HOST:PORT…", Short: "Make Docker, containerd and Podman on this machine trust a registry",
		Long: "Use this for a registry that runs with --tls auto. The pier command then trusts the registry too.\n\n" +
			"The CA is fetched over a connection that isn't verified yet. So run `pier ca -o json` on a node, and\n" +
			"compare the fingerprints. You can also pass the expected fingerprint with --fingerprint.",
		Args: cobra.MinimumNArgs(1),
		Example: "  sudo pier ca install registry.lan:5000\n" +
			"  sudo pier ca install registry.lan:5000 --fingerprint 3f0c…",
		RunE: func(cmd *cobra.Command, args []string) error {
			installed := "" // the first registry that this machine didn't trust yet
			for _, address := range args {
				needed, err := o.run(cmd, address)
				if err != nil {
					return err
				}
				if needed {
					installed = cmp.Or(installed, address)
				}
			}
			if installed != "" {
				o.printHints(cmd.OutOrStdout(), installed)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "print the files instead of writing them")
	cmd.Flags().StringVar(&o.fingerprint, "fingerprint", "", "SHA-256 fingerprint that the CA must have")
	cmd.Flags().StringVar(&o.root, "root", "/", "write below this directory")
	_ = cmd.Flags().MarkHidden("root")
	return cmd
}

// run installs the CA of one registry. It returns false if this machine trusts the registry already.
func (o *caInstallOptions) run(cmd *cobra.Command, address string) (needed bool, err error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return false, usageError("%q: want HOST:PORT, as in image names", address)
	}
	ca, err := fetchCA(cmd.Context(), address, host)
	if err != nil {
		return false, err
	}
	out := cmd.OutOrStdout()
	if ca == nil {
		fmt.Fprintf(out, "this machine trusts the certificate of %s already\n", address)
		return false, nil
	}
	sum := sha256.Sum256(ca.Raw)
	fingerprint := hex.EncodeToString(sum[:])
	if want := strings.ToLower(strings.ReplaceAll(o.fingerprint, ":", "")); want != "" && want != fingerprint {
		return false, fmt.Errorf("the CA of %s has the fingerprint %s, not %s; the connection may be intercepted",
			address, fingerprint, want)
	}
	fmt.Fprintf(out, "CA of %s, SHA-256 fingerprint %s\n", address, fingerprint)
	files := caFiles(address)
	content := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Raw})
	if o.dryRun {
		for _, f := range files {
			fmt.Fprintf(out, "\n# %s: %s\n%s", f.program, f.path, content)
		}
		return true, nil
	}
	if err := o.refuseOtherFiles(address, content); err != nil {
		return false, err
	}
	if err := o.confirm(cmd, fingerprint); err != nil {
		return false, err
	}
	for _, f := range files {
		path := filepath.Join(o.root, f.path)
		if err := writeCA(path, content); err != nil {
			return false, err
		}
		fmt.Fprintf(out, "wrote %s (%s)\n", path, f.program)
	}
	return true, nil
}

// refuseOtherFiles fails if installing the CA would replace a file that `pier ca install` didn't write. The copy for
// pier itself shows what the last installation wrote.
func (o *caInstallOptions) refuseOtherFiles(address string, content []byte) error {
	last, _ := os.ReadFile(filepath.Join(o.root, installedPath(address))) // missing before the first installation
	for _, f := range caFiles(address) {
		path := filepath.Join(o.root, f.path)
		old, err := os.ReadFile(path)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		if err == nil && !bytes.Equal(old, content) && !bytes.Equal(old, last) {
			return fmt.Errorf("%s has a certificate that pier didn't install; rename or remove the file, and try again", path)
		}
	}
	return nil
}

// writeCA writes a file that all users can read.
func writeCA(path string, content []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return disk.WriteSharedFile(path, func(f *os.File) error {
		_, err := f.Write(content)
		return errors.Join(err, f.Chmod(0o644))
	})
}

// printHints names the programs that need more than the files.
func (o *caInstallOptions) printHints(out io.Writer, address string) {
	fmt.Fprintf(out, `
Docker, Podman, Skopeo, nerdctl and pier are ready.
containerd needs config_path = "/etc/containerd/certs.d" in its configuration, and ctr --hosts-dir with that path.
docker build, crane, oras, regctl, helm and curl need SSL_CERT_FILE=%s
`, filepath.Join(o.root, installedPath(address)))
}

// installedPath returns the file that pier itself reads the CA of a registry from.
func installedPath(address string) string { return "/etc/pier/certs.d/" + address + "/ca.crt" }

// installedCA returns the installed CA of a server, or "".
func installedCA(server string) string {
	u, err := url.Parse(server)
	if err != nil || u.Scheme != "https" {
		return ""
	}
	address := u.Host
	if u.Port() == "" {
		address = net.JoinHostPort(u.Hostname(), "443")
	}
	data, _ := os.ReadFile(installedPath(address)) // without the file, the system's CAs apply
	return string(data)
}

// confirm asks the user to compare the fingerprint, unless it was given or confirmed before.
func (o *caInstallOptions) confirm(cmd *cobra.Command, fingerprint string) error {
	if o.fingerprint != "" || o.confirmed == fingerprint {
		return nil
	}
	answer, err := ask(cmd, cmd.InOrStdin(), "Does `pier ca -o json` on a node print the same fingerprint? Type yes: ")
	if err != nil || answer != "yes" {
		return errors.New("nothing was written")
	}
	o.confirmed = fingerprint
	return nil
}

// fetchCA returns the CA that a registry sends with its certificate, or nil if the system trusts the registry already.
func fetchCA(ctx context.Context, address, host string) (*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	d := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}} // verified below, and by the user
	conn, err := d.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, fmt.Errorf("get the certificate of %s: %w", address, err)
	}
	defer func() { _ = conn.Close() }()
	return findCA(conn.(*tls.Conn).ConnectionState().PeerCertificates, address, host, nil)
}

// findCA returns the self-signed CA at the end of the chain, which nodes with --tls auto send. For any other chain, it
// verifies the certificate with the roots in system, and returns nil or the error. If system is nil, it uses this
// machine's roots.
func findCA(chain []*x509.Certificate, address, host string, system *x509.CertPool) (*x509.Certificate, error) {
	ca := chain[len(chain)-1]
	if !ca.IsCA || len(chain) < 2 || ca.CheckSignatureFrom(ca) != nil {
		intermediates := x509.NewCertPool()
		for _, c := range chain[1:] {
			intermediates.AddCert(c)
		}
		if _, err := chain[0].Verify(x509.VerifyOptions{Roots: system, Intermediates: intermediates,
			DNSName: host}); err != nil {
			return nil, fmt.Errorf("%s sends no CA to install (only registries with --tls auto do), and this machine "+
				"doesn't trust "+
				"its certificate: %w", address, err)
		}
		return nil, nil
	}
	roots := x509.NewCertPool()
	roots.AddCert(ca)
	if _, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, DNSName: host}); err != nil {
		return nil, fmt.Errorf("verify the certificate of %s: %w; start the nodes with --hostnames %s", address, err,
			host)
	}
	return ca, nil
}

type caFile struct{ program, path string }

// caFiles returns where programs look for the CA of a registry. containerd also finds the CA without a hosts.toml, so
// `pier ca install` doesn't write one.
func caFiles(address string) []caFile {
	return []caFile{
		{"Docker", "/etc/docker/certs.d/" + address + "/ca.crt"},
		{"Podman, Buildah, Skopeo, CRI-O", "/etc/containers/certs.d/" + address + "/ca.crt"},
		{"containerd", "/etc/containerd/certs.d/" + address + "/ca.crt"},
		{"pier", installedPath(address)},
	}
}
