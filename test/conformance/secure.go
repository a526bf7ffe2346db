package main

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/crypto/bcrypt"

	"pier/api/certs"
	"pier/test/kit/proxy"
	"pier/test/process"
)

const (
	secureUser     = "suite"
	securePassword = "a pass:word"
)

// runSecure turns on access control, and runs the suite as a user that may only push and delete below conformance/. All
// connections use HTTPS: the suite trusts only the proxy's CA, and the proxy only the nodes' CA.
func runSecure(ctx context.Context, s suite, o options, c *process.Cluster, dir string) error {
	if err := createUsers(ctx, c, dir); err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(c.CA)) // process.Start has checked it
	seed := make([]byte, 32)
	_, _ = rand.Read(seed) // never fails
	authority, err := certs.NewCA(seed)
	if err != nil {
		return err
	}
	cert, err := authority.Issue([]string{"127.0.0.1"}, time.Now())
	if err != nil {
		return err
	}
	ca := filepath.Join(dir, "proxy-ca.crt")
	if err := os.WriteFile(ca, authority.PEM(), 0o600); err != nil {
		return fmt.Errorf("keep the proxy's authority: %w", err)
	}
	return withProxy(ctx, "secure", proxy.Config{Backends: c.URLs(), Roots: roots}, cert,
		func(ctx context.Context, p *proxy.Proxy, address string) error {
			return errors.Join(
				runVersions(ctx, s, o, "secure", address, "OCI_TLS=enabled", "OCI_USERNAME="+secureUser,
					"OCI_PASSWORD="+securePassword, "SSL_CERT_FILE="+ca),
				checkAuthenticated(p))
		})
}

// createUsers creates an administrator, which turns on access control, and the suite's user.
func createUsers(ctx context.Context, c *process.Cluster, dir string) error {
	hash, err := bcrypt.GenerateFromPassword([]byte(securePassword), bcrypt.MinCost)
	if err != nil {
		return err
	}
	path := filepath.Join(dir, "users")
	if err := os.WriteFile(path, []byte(secureUser+":"+string(hash)), 0o600); err != nil {
		return fmt.Errorf("write the users: %w", err)
	}
	if _, err := c.Nodes[0].PierWithInput(ctx, securePassword, "user", "add", "root", "--password-stdin"); err != nil {
		return err
	}
	for i, args := range [][]string{
		{"user", "import", "--htpasswd", path},
		{"access", "grant", secureUser, "push", "conformance/**"},
		{"access", "grant", secureUser, "delete", "conformance/**"},
	} {
		if _, err := c.Nodes[i%len(c.Nodes)].Pier(ctx, args...); err != nil {
			return err
		}
	}
	return nil
}

// checkAuthenticated returns an error unless the suite had to log in. The suite reuses its tokens, so it gets few 401 answers.
func checkAuthenticated(p *proxy.Proxy) error {
	if p.Stats().Status[http.StatusUnauthorized] < 10 {
		return errors.New("the registry accepted the suite without a login")
	}
	return nil
}
