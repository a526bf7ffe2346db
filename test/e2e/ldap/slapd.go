package ldap

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/go-ldap/ldap/v3"

	"pier/api/certs"
	"pier/test/kit/ports"
)

// Start creates these entries in the LDAP directory of every server.
const (
	Base   = "dc=example,dc=org"
	People = "ou=people," + Base
	Groups = "ou=groups," + Base

	// Service is the account with which Pier searches for users, and Secret is its password.
	Service = "cn=pier," + Base
	Secret  = "the service's own password"

	root         = "cn=root," + Base
	rootPassword = "root of the directory"
)

// timeout is how long slapd may take to start or to stop.
const timeout = 30 * time.Second

// Server is a slapd process that belongs to one test. Its methods fail the test when something goes wrong.
type Server struct {
	// CA is the PEM-encoded certificate of the CA that issued the server's certificate.
	CA string

	t      testing.TB
	dir    string
	binary string
	// plain and secured are the host:port addresses for ldap:// and for ldaps://.
	plain   string
	secured string

	output *output
	cmd    *exec.Cmd
	ended  chan struct{}
}

// output collects what slapd prints, so that a failing test can show it.
type output struct {
	mu   sync.Mutex
	text bytes.Buffer
}

// Write implements io.Writer.
func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

const config = `include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/nis.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
moduleload memberof
moduleload ppolicy
pidfile %[1]s/pid
argsfile %[1]s/args
TLSCACertificateFile %[1]s/ca.pem
TLSCertificateFile %[1]s/cert.pem
TLSCertificateKeyFile %[1]s/key.pem
# Like many real servers, accept a bind that has a name but no password.
allow bind_anon_dn
database mdb
directory %[1]s/db
maxsize 67108864
suffix "%[2]s"
rootdn "%[3]s"
rootpw "%[4]s"
access to attrs=userPassword by anonymous auth by * none
access to * by dn.exact="%[5]s" read by anonymous auth by * none
overlay memberof
memberof-refint TRUE
overlay ppolicy
ppolicy_default "cn=policy,%[2]s"
`

// Start runs a new slapd with the base entries, and stops it when the test ends.
func Start(t testing.TB) *Server {
	t.Helper()

	const installed = "/usr/sbin/slapd"
	if _, err := os.Stat(installed); errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("there is no %s: these tests need Debian's package slapd (apt-get install slapd, or .ci/run test-ldap)",
			installed)
	}

	s := &Server{t: t, dir: t.TempDir(), output: &output{}, plain: ports.Address(t), secured: ports.Address(t)}

	// Debian's AppArmor profile doesn't let the installed binary read the test's files, so run a copy. The copy is made by
	// cp rather than by this process: a child that another test starts could inherit our open file, and a binary can't
	// be executed while it is open for writing.
	s.binary = filepath.Join(s.dir, "slapd")
	s.must(exec.Command("cp", installed, s.binary).Run())

	s.must(os.Mkdir(filepath.Join(s.dir, "db"), 0o700))
	s.writeCertificates()
	s.writeFile("slapd.conf", fmt.Appendf(nil, config, s.dir, Base, root, rootPassword, Service))

	t.Cleanup(s.Stop)
	s.Run()

	s.Add(Base, "dcObject", "organization", "o=example")
	s.Add(People, "organizationalUnit")
	s.Add(Groups, "organizationalUnit")
	s.Add("cn=policy,"+Base, "device", "pwdPolicy", "pwdAttribute=userPassword", "pwdLockout=TRUE")
	s.Add(Service, "applicationProcess", "simpleSecurityObject", "userPassword="+Secret)
	return s
}

func (s *Server) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("%v\nslapd says:\n%s", err, s.output)
	}
}

// writeCertificates creates a CA, and issues the server's certificate for 127.0.0.1 and localhost.
func (s *Server) writeCertificates() {
	seed := make([]byte, 32)
	_, _ = rand.Read(seed) // crypto/rand.Read never fails.
	ca, err := certs.NewCA(seed)
	s.must(err)
	s.CA = string(ca.PEM())

	cert, err := ca.Issue([]string{"127.0.0.1", "localhost"}, time.Now())
	s.must(err)
	key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	s.must(err)

	s.writeFile("ca.pem", ca.PEM())
	s.writeFile("cert.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]}))
	s.writeFile("key.pem", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))
}

func (s *Server) writeFile(name string, data []byte) {
	s.must(os.WriteFile(filepath.Join(s.dir, name), data, 0o600))
}

// URL returns the ldaps:// address.
func (s *Server) URL() string { return "ldaps://" + s.secured }

// Plain returns the ldap:// address, which also supports StartTLS.
func (s *Server) Plain() string { return "ldap://" + s.plain }

// Run starts the slapd process, and waits until it accepts logins. Call it after Stop to restart the server with the
// same entries.
func (s *Server) Run() {
	s.t.Helper()

	cmd := exec.Command(s.binary, "-d", "0", "-f", filepath.Join(s.dir, "slapd.conf"), "-h", s.Plain()+" "+s.URL())
	cmd.Stdout = s.output
	cmd.Stderr = s.output
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	s.must(cmd.Start())

	ended := make(chan struct{})
	go func() {
		_ = cmd.Wait()
		close(ended)
	}()
	s.cmd = cmd
	s.ended = ended

	s.must(s.waitReady())
}

func (s *Server) waitReady() error {
	ctx, cancel := context.WithTimeout(s.t.Context(), timeout)
	defer cancel()

	for {
		conn, err := s.dial()
		if err == nil {
			_ = conn.Close()
			return nil
		}

		select {
		case <-s.ended:
			return errors.New("slapd exited during startup")
		case <-ctx.Done():
			return fmt.Errorf("timed out waiting for slapd to start: %w", err)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// Stop terminates the slapd process, if it is running, and waits for it to exit.
func (s *Server) Stop() {
	if s.cmd == nil {
		return
	}

	_ = s.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-s.ended:
	case <-time.After(timeout):
		_ = s.cmd.Process.Kill()
		<-s.ended
	}
	s.cmd = nil
}

// dial connects to the server over TLS, and binds as the directory's administrator.
func (s *Server) dial() (*ldap.Conn, error) {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(s.CA))
	tlsConfig := &tls.Config{RootCAs: roots, ServerName: "127.0.0.1", MinVersion: tls.VersionTLS12}

	conn, err := ldap.DialURL(s.URL(), ldap.DialWithTLSConfig(tlsConfig))
	if err != nil {
		return nil, err
	}

	if err := conn.Bind(root, rootPassword); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// Do calls change with a connection that is bound as the directory's administrator, and fails the test on an error.
func (s *Server) Do(change func(conn *ldap.Conn) error) {
	s.t.Helper()
	conn, err := s.dial()
	s.must(err)
	defer func() { _ = conn.Close() }()
	s.must(change(conn))
}

// Proxy forwards TCP connections to the server's ldaps:// port. A test can use it to simulate a server that hangs.
type Proxy struct {
	URL string

	mu    sync.Mutex
	stuck bool
	open  map[net.Conn]bool
	lis   net.Listener
	work  sync.WaitGroup
}

// Proxy starts a proxy in front of the server.
func (s *Server) Proxy() *Proxy {
	s.t.Helper()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	s.must(err)

	p := &Proxy{URL: "ldaps://" + lis.Addr().String(), lis: lis, open: map[net.Conn]bool{}}
	p.work.Go(func() {
		for {
			conn, err := lis.Accept()
			if err != nil {
				return
			}
			p.work.Go(func() { p.forward(conn, s.secured) })
		}
	})

	s.t.Cleanup(p.Close)
	return p
}

// Stick makes the proxy hang or recover. While stuck is true, the proxy accepts new connections but never responds.
// Otherwise it forwards them normally. Every call also closes all open connections.
func (p *Proxy) Stick(stuck bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stuck = stuck
	for c := range p.open {
		_ = c.Close()
	}
}

// Close stops the proxy, which then refuses connections.
func (p *Proxy) Close() {
	_ = p.lis.Close()
	p.Stick(true)
	p.work.Wait()
}

// track remembers a connection so that Stick can close it, and reports whether the proxy is stuck.
func (p *Proxy) track(c net.Conn) (stuck bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open[c] = true
	return p.stuck
}

func (p *Proxy) drop(c net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.open, c)
	_ = c.Close()
}

func (p *Proxy) forward(conn net.Conn, address string) {
	stuck := p.track(conn)
	defer p.drop(conn)
	if stuck {
		_, _ = io.Copy(io.Discard, conn) // Stay silent until the client gives up.
		return
	}

	server, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	p.track(server)
	defer p.drop(server)

	var directions sync.WaitGroup
	directions.Go(func() { copyAndClose(server, conn) })
	directions.Go(func() { copyAndClose(conn, server) })
	directions.Wait()
}

func copyAndClose(dst, src net.Conn) {
	_, _ = io.Copy(dst, src)
	_ = dst.Close()
}
