package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/crypto/bcrypt"

	"pier/api/certs"
	"pier/test/kit/process"
	"pier/test/kit/proxy"
)

const (
	secureUser     = "suite"
	securePassword = "a pass:word"
)

// runSecure turns on access control, and runs the suite as a user who may only push and delete below conformance/. All
// connections use HTTPS: the suite trusts only the proxy's CA, and the proxy trusts only the cluster's CA.
func runSecure(ctx context.Context, s suite, o options, c *process.Cluster, dir string) error {
	if err := createUsers(ctx, c, dir); err != nil {
		return err
	}

	caFile := filepath.Join(dir, "proxy-ca.crt")
	cert, err := issueProxyCertificate(caFile)
	if err != nil {
		return err
	}

	cfg := proxy.Config{Backends: c.URLs(), Roots: x509.NewCertPool()}
	cfg.Roots.AppendCertsFromPEM([]byte(c.CA)) // process.Start has already checked that the certificate is valid.

	env := []string{
		"OCI_TLS=enabled",
		"OCI_USERNAME=" + secureUser,
		"OCI_PASSWORD=" + securePassword,
		"SSL_CERT_FILE=" + caFile,
	}
	return withProxy(ctx, "secure", cfg, cert, func(ctx context.Context, p *proxy.Proxy, address string) error {
		err := runVersions(ctx, s, o, "secure", address, env...)
		return errors.Join(err, checkAuthenticated(p))
	})
}

// issueProxyCertificate returns a certificate for 127.0.0.1 from a new CA, and writes that CA's certificate to caFile.
func issueProxyCertificate(caFile string) (*tls.Certificate, error) {
	seed := make([]byte, 32)
	_, _ = rand.Read(seed) // crypto/rand.Read never fails.
	ca, err := certs.NewCA(seed)
	if err != nil {
		return nil, err
	}

	if err := os.WriteFile(caFile, ca.PEM(), 0o600); err != nil {
		return nil, fmt.Errorf("save the proxy's CA certificate: %w", err)
	}
	return ca.Issue([]string{"127.0.0.1"}, time.Now())
}

// createUsers creates an administrator, which turns on access control, and then the user that the suite logs in as.
func createUsers(ctx context.Context, c *process.Cluster, dir string) error {
	hash, err := bcrypt.GenerateFromPassword([]byte(securePassword), bcrypt.MinCost)
	if err != nil {
		return err
	}

	path := filepath.Join(dir, "users")
	if err := os.WriteFile(path, []byte(secureUser+":"+string(hash)), 0o600); err != nil {
		return fmt.Errorf("write the htpasswd file: %w", err)
	}

	if _, err := c.Nodes[0].PierWithInput(ctx, securePassword, "user", "add", "root", "--password-stdin"); err != nil {
		return err
	}

	commands := [][]string{
		{"user", "import", "--htpasswd", path},
		{"access", "grant", secureUser, "push", "conformance/**"},
		{"access", "grant", secureUser, "delete", "conformance/**"},
	}
	for i, args := range commands {
		node := c.Nodes[i%len(c.Nodes)]
		if _, err := node.Pier(ctx, args...); err != nil {
			return err
		}
	}
	return nil
}

// checkAuthenticated returns an error unless the registry made the suite log in. The threshold is low because the suite
// reuses its tokens, and so gets only a few 401 responses.
func checkAuthenticated(p *proxy.Proxy) error {
	if p.Stats().Status[http.StatusUnauthorized] < 10 {
		return errors.New("the registry accepted the suite without a login")
	}
	return nil
}
