package promises

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/testca"
	"pier/test/kit/tier"
)

const certificateLifetime = 365 * 24 * time.Hour

// tlsSite is a single node with a certificate file, and an image that has been pushed with its first certificate.
type tlsSite struct {
	*harness.Cluster
	node    *harness.Node
	user    *harness.Client
	file    string
	trusted *testca.Pair
	image   harness.Image
}

// startWithCertificate starts a tlsSite. In flags, FILE stands for a file that has the trusted CA.
func startWithCertificate(t *testing.T, flags string) *tlsSite {
	dir := t.TempDir()
	s := &tlsSite{
		Cluster: &harness.Cluster{T: t},
		file:    filepath.Join(dir, "tls.pem"),
		trusted: testca.NewCA("trusted", certificateLifetime),
		image:   harness.NewImage("team/app", "1", 1000),
	}
	s.install(s.trusted, "127.0.0.1")

	caFile := filepath.Join(dir, "ca.pem")
	s.Must(os.WriteFile(caFile, []byte(s.trusted.PEM()), 0o600))

	flags = "--tls-cert=" + s.file + " --tls-key=" + s.file + " " + strings.ReplaceAll(flags, "FILE", caFile)
	s.Cluster = harness.StartWithFlags(t, flags, "")
	s.node = s.Nodes[0]

	s.Trust([]byte(s.trusted.PEM()))

	// Client certificates turn access control on.
	s.user = s.node.As("")
	if strings.Contains(flags, caFile) {
		root := client.UserRequest{Name: "root", Password: "a long password"}
		s.Must(client.AddUser.Run(t.Context(), s.node.Control(), root))
		s.user = s.node.As(ociclient.Basic(root.Name, root.Password))
	}

	s.Must(s.user.Push(s.image))
	return s
}

// install replaces the node's certificate with one for the given IP addresses.
func (s *tlsSite) install(ca *testca.Pair, addresses ...string) {
	template := &x509.Certificate{NotAfter: time.Now().Add(certificateLifetime)}
	for _, address := range addresses {
		template.IPAddresses = append(template.IPAddresses, net.ParseIP(address))
	}

	pair := ca.Sign(template)
	s.Must(os.WriteFile(s.file, []byte(pair.PEM()+ca.PEM()+pair.KeyPEM()), 0o600))
}

// client returns a client with connections of its own.
func (s *tlsSite) client(config *tls.Config) *harness.Client {
	transport := &http.Transport{DialContext: s.DialContext, TLSClientConfig: config}
	s.T.Cleanup(transport.CloseIdleConnections)
	return s.node.Over(&http.Client{Transport: transport})
}

// pullAnew pulls the image over a new connection.
func (s *tlsSite) pullAnew() error {
	s.node.HTTP.CloseIdleConnections()
	defer s.Quiesce()
	return s.user.Pull(s.image)
}

// refuseThrice lets a client that trusts no CA connect for long enough to count as failing work.
func (s *tlsSite) refuseThrice(meanwhile func()) {
	everyMinute(func(int) {
		meanwhile()
		if s.client(&tls.Config{RootCAs: x509.NewCertPool()}).Pull(s.image) == nil {
			s.T.Fatal("a client that trusts no CA has pulled an image, want a refused handshake")
		}
		s.Quiesce()
	})
}

func TestRefusedCertificateIsAnOutageUntilItHasServedAPull(t *testing.T) {
	for name, test := range map[string]struct {
		flags, address string
		isUntrusted    bool
		restarts       bool
	}{
		"unknown issuer":              {address: "127.0.0.1", isUntrusted: true},
		"wrong name, after a restart": {address: "192.0.2.1", restarts: true},
		"with client certificates":    {address: "192.0.2.1", flags: "--tls-client-ca=FILE"},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			s := startWithCertificate(t, test.flags)

			issuer := s.trusted
			if test.isUntrusted {
				issuer = testca.NewCA("unknown", certificateLifetime)
			}
			s.install(issuer, test.address)

			if test.restarts {
				s.node.Stop()
				s.node.Start()
				s.WaitReady()
			}

			everyMinute(func(int) { _ = s.pullAnew() })
			wantFailingWork(s.Cluster, s.node, "handshakes", "its names ("+test.address+")", true)

			s.install(s.trusted, "127.0.0.1")
			time.Sleep(2 * time.Second)
			s.Must(s.pullAnew())
			wantNoFindings(s.Cluster, "after the repair and one pull")
		})
	}
}

func TestStrangerCannotFakeAnOutageWithRefusedHandshakes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startWithCertificate(t, "")
		s.refuseThrice(func() {})
		wantNoFindings(s.Cluster, "after a push")

		s.install(s.trusted, "127.0.0.1")
		s.refuseThrice(func() { s.Must(s.pullAnew()) })
		wantNoFindings(s.Cluster, "after a renewal that clients accept")
	})
}

func TestOnlyAPushOrPullProvesACertificate(t *testing.T) {
	for name, prepare := range map[string]func(*tlsSite) (use func()){
		"probes and refused requests": func(s *tlsSite) func() {
			return func() {
				for _, path := range []string{"/readyz", "/v2/", "/v2/_catalog", "/v2/team/app/manifests/none"} {
					_, _, err := s.client(&tls.Config{InsecureSkipVerify: true}).Do(http.MethodGet, path, nil)
					s.Must(err)
				}
			}
		},
		"an older connection": func(s *tlsSite) func() {
			old := s.client(&tls.Config{InsecureSkipVerify: true})
			_, _, err := old.Do(http.MethodGet, "/v2/", nil)
			s.Must(err)
			return func() { s.Must(old.Pull(s.image)) }
		},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			tier.Full(t)

			s := startWithCertificate(t, "")
			use := prepare(s)

			s.install(testca.NewCA("unknown", certificateLifetime), "127.0.0.1")
			s.refuseThrice(use)
			wantFailingWork(s.Cluster, s.node, "handshakes", "has served no push or pull with it", true)
		})
	}
}

// A proxy spends its only full handshake on a probe, and resumes that session for all pulls.
func TestResumedSessionsProveTheCertificateWithWhichTheyBegan(t *testing.T) {
	for name, version := range map[string]uint16{"TLS 1.2": tls.VersionTLS12, "TLS 1.3": tls.VersionTLS13} {
		bubble.Run(t, name, func(t *testing.T) {
			s := startWithCertificate(t, "")
			s.install(s.trusted, "127.0.0.1")
			time.Sleep(2 * time.Second)

			config := &tls.Config{RootCAs: x509.NewCertPool(), MaxVersion: version}
			config.RootCAs.AppendCertsFromPEM([]byte(s.trusted.PEM()))
			config.ClientSessionCache = tls.NewLRUClientSessionCache(1)

			for _, wantResumed := range []bool{false, true} {
				_, response, err := s.client(config).Want(http.StatusOK, http.MethodGet, "/v2/", nil)
				s.Must(err)
				if response.TLS.DidResume != wantResumed {
					t.Fatalf("the session was resumed: %t, want %t", response.TLS.DidResume, wantResumed)
				}
			}

			s.refuseThrice(func() { s.Must(s.client(config).Pull(s.image)) })
			wantNoFindings(s.Cluster, "after pulls in resumed sessions")

			s.install(testca.NewCA("unknown", certificateLifetime), "127.0.0.1")
			time.Sleep(2 * time.Second)
			if s.client(config).Pull(s.image) == nil {
				t.Error("a session was resumed after its certificate was replaced, want a full handshake that fails")
			}
		})
	}
}

func TestRenewalThatShutsOutSomeClientsIsAProblemButNoOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startWithCertificate(t, "")
		s.install(testca.NewCA("unknown", certificateLifetime), "127.0.0.1")
		time.Sleep(2 * time.Second)

		lenient := s.Net.Of("elsewhere").From("192.0.2.7").Transport()
		lenient.TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
		defer lenient.CloseIdleConnections()
		s.Must(s.node.Over(&http.Client{Transport: lenient}).Pull(s.image))

		everyMinute(func(int) { _ = s.pullAnew() })
		wantFailingWork(s.Cluster, s.node, "handshakes", "refuses the new one", false)
	})
}

func TestCertificateWithoutNamesIsReportedAndNotUsed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startWithCertificate(t, "")
		s.install(s.trusted)
		time.Sleep(2 * time.Second)
		s.Must(s.pullAnew())

		findings, err := client.Diagnose.Do(t.Context(), s.node.Control(), client.None{})
		s.Must(err)

		got := findingOf(findings, "certificate")
		if got.Level != client.LevelProblem || got.Critical || !strings.Contains(got.Message, "no DNS name or IP address") {
			t.Errorf("the doctor finds %+v, want a problem with the names that isn't critical", got)
		}
	})
}
