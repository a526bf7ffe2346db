package setup

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
)

// checkedCA fetches the CA certificate of a registry, and returns it as PEM together with its SHA-256 fingerprint. Both
// results are empty if this machine already trusts the registry. If want isn't empty, the CA must have that
// fingerprint.
func checkedCA(cmd *cobra.Command, address, want string) (content []byte, fingerprint string, err error) {
	host, _, _ := net.SplitHostPort(address)
	ca, err := fetchCA(cmd.Context(), address, host)
	if err != nil {
		return nil, "", err
	}
	if ca == nil && want != "" {
		return nil, "", fmt.Errorf("%s sends no CA to compare with --fingerprint, but a certificate that this machine "+
			"already trusts; if you expect that, leave out the flag", address)
	}
	if ca == nil {
		fmt.Fprintf(cmd.OutOrStdout(), "this machine trusts the certificate of %s already\n", address)
		return nil, "", nil
	}

	fingerprint = checksum(ca.Raw)
	want = strings.ToLower(strings.ReplaceAll(want, ":", ""))
	if want != "" && want != fingerprint {
		return nil, "", fmt.Errorf("the CA of %s has the fingerprint %s, not %s; the connection may be intercepted",
			address, fingerprint, want)
	}

	fmt.Fprintf(cmd.OutOrStdout(), "CA of %s, SHA-256 fingerprint %s\n", address, fingerprint)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Raw}), fingerprint, nil
}

// fetchCA returns the CA that a registry sends with its certificate, or nil if the system already trusts the registry.
func fetchCA(ctx context.Context, address, host string) (*x509.Certificate, error) {
	ips, err := net.DefaultResolver.LookupHost(ctx, host)
	_, port, _ := net.SplitHostPort(address)

	// Dialing the name would stop at the first address that accepts the connection, as a hung node does.
	for _, ip := range ips {
		var chain []*x509.Certificate
		chain, err = fetchChain(ctx, net.JoinHostPort(ip, port), host)
		if err == nil {
			return findCA(chain, address, host, nil)
		}
	}

	return nil, fmt.Errorf("get the certificate of %s: %w", address, err)
}

// fetchChain returns the unverified certificates that the server at an address sends for a host name.
func fetchChain(ctx context.Context, address, host string) ([]*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	// The CA isn't known yet, so the handshake can't verify the chain. Instead, findCA verifies it, and the user compares
	// the CA's fingerprint.
	dialer := tls.Dialer{Config: &tls.Config{ServerName: host, InsecureSkipVerify: true}}
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()

	return conn.(*tls.Conn).ConnectionState().PeerCertificates, nil
}

// findCA verifies a server's certificate chain. If the chain ends in a self-signed CA, as it does for nodes with --tls
// auto, findCA returns that CA. Any other chain must be trusted by the roots in system, and the result is then nil. A
// nil system pool stands for this machine's roots.
func findCA(chain []*x509.Certificate, address, host string, system *x509.CertPool) (*x509.Certificate, error) {
	leaf := chain[0]
	ca := chain[len(chain)-1]

	endsInOwnCA := ca.IsCA && len(chain) >= 2 && ca.CheckSignatureFrom(ca) == nil
	if !endsInOwnCA {
		intermediates := x509.NewCertPool()
		for _, c := range chain[1:] {
			intermediates.AddCert(c)
		}

		options := x509.VerifyOptions{Roots: system, Intermediates: intermediates, DNSName: host}
		if _, err := leaf.Verify(options); err != nil {
			return nil, fmt.Errorf("%s sends no CA to install (only registries with --tls auto do), "+
				"and this machine doesn't trust its certificate: %w", address, err)
		}

		return nil, nil
	}

	roots := x509.NewCertPool()
	roots.AddCert(ca)
	if _, err := leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: host}); err != nil {
		return nil, fmt.Errorf("verify the certificate of %s: %w; start the nodes with --hostnames %s", address, err, host)
	}

	return ca, nil
}

// caFiles returns the files in which container tools look for the CA certificate of a registry. containerd reads its
// ca.crt even if there is no hosts.toml beside it.
func caFiles(address string, ca []byte) []clientFile {
	// The tools look for the host as the image name spells it, and image names usually leave out the default port.
	hosts := []string{address}
	if host, ok := strings.CutSuffix(address, ":443"); ok {
		hosts = append(hosts, host)
	}

	var files []clientFile
	for _, host := range hosts {
		files = append(files,
			clientFile{"Docker", "/etc/docker/certs.d/" + host + "/ca.crt", ca},
			clientFile{"Podman, Buildah, Skopeo, CRI-O", "/etc/containers/certs.d/" + host + "/ca.crt", ca},
			clientFile{"containerd", "/etc/containerd/certs.d/" + host + "/ca.crt", ca},
		)
	}

	return append(files, clientFile{"pier", cli.InstalledPath(address), ca})
}
