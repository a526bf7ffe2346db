//go:build e2e

package incidents

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/test/kit/fakes3"
	"pier/test/kit/faultnet"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/testca"
)

const (
	year     = 365 * 24 * time.Hour
	host     = "127.0.0.1"
	password = "a long password"
)

// site is a cluster with an administrator and one image, whose metrics are being recorded.
type site struct {
	*harness.Cluster
	login   string
	image   harness.Image
	samples *samples
	objects *fakes3.Store
	s3      *fakes3.Gateway

	// traffic sends failing requests after each scrape. It may be nil.
	traffic func()

	// metricsPorts has the address of each node's metrics port, by the node's name.
	metricsPorts map[string]string

	ca *testca.Pair
	// certificateFile holds the certificate of all nodes, and its key.
	certificateFile string
	expiry          time.Time
}

func newSite(t *testing.T, in incident, recorded *samples) *site {
	network := faultnet.New()
	s := &site{
		Cluster:         &harness.Cluster{T: t},
		login:           ociclient.Basic("root", password),
		image:           harness.NewImage("team/app", "1", 1000),
		samples:         recorded,
		metricsPorts:    make(map[string]string),
		ca:              testca.NewCA("test", 2*year),
		certificateFile: filepath.Join(t.TempDir(), "tls.pem"),
	}
	s.issueCertificate(host, in.certificate)

	configure := func(x *harness.Node, cfg *config.Config) {
		s.metricsPorts[x.Name] = network.Address()
		cfg.MetricsListen = s.metricsPorts[x.Name]

		if in.certificate > 0 {
			cfg.Access.Hostnames = []string{host}
			cfg.Access.TLSCert = s.certificateFile
			cfg.Access.TLSKey = s.certificateFile
		}
	}
	options := harness.Options{Net: network, Configure: configure, EndsBroken: in.alert != "" && in.repair == nil}
	options.WithoutChecks = in.withoutChecks
	s.Cluster = harness.StartWith(t, cmp.Or(in.nodes, 3), options)
	s.Trust([]byte(s.ca.PEM()))

	first := s.Nodes[0]
	s.Must(client.AddUser.Run(t.Context(), first.Control(), client.UserRequest{Name: "root", Password: password}))
	s.Must(first.As(s.login).Push(s.image))

	recorded.start = time.Now()
	s.watch(time.Minute)
	return s
}

// issueCertificate gives all nodes a new certificate. If address is empty, that certificate has no names.
func (s *site) issueCertificate(address string, lifetime time.Duration) {
	s.expiry = time.Now().Add(lifetime)
	template := &x509.Certificate{NotBefore: time.Now().Add(-year), NotAfter: s.expiry}
	if address != "" {
		template.IPAddresses = []net.IP{net.ParseIP(address)}
	}

	pair := s.ca.Sign(template)
	s.Must(os.WriteFile(s.certificateFile, []byte(pair.PEM()+s.ca.PEM()+pair.KeyPEM()), 0o600))
}

// watch lets at least the given time pass, and scrapes the nodes meanwhile.
func (s *site) watch(duration time.Duration) {
	for end := time.Now().Add(duration); time.Now().Before(end); {
		<-time.After(time.Until(s.samples.nextScrape()))

		pages := make(map[string]string)
		for _, x := range s.Nodes {
			_, page, _ := x.Do(http.MethodGet, "http://"+s.metricsPorts[x.Name]+"/metrics", nil)
			pages[x.Name] = string(page)
		}
		s.samples.add(pages)

		if s.traffic != nil {
			s.traffic()
		}
	}
}

// passes reports whether a node passes a probe.
func (s *site) passes(x *harness.Node, probe string) bool {
	response, _, err := x.Do(http.MethodGet, "http://"+s.metricsPorts[x.Name]+probe, nil)
	return err == nil && response.StatusCode == http.StatusOK
}

// entry returns the node that a load balancer would choose, which prefers nodes that are ready for pushes.
func (s *site) entry() *harness.Node {
	for _, probe := range []string{"/readyz?for=push", "/healthz"} {
		for _, x := range s.Nodes {
			if s.passes(x, probe) {
				return x
			}
		}
	}
	return s.Nodes[0]
}

// try pushes a new image and pulls the old one, over new connections.
func (s *site) try() (pushErr, pullErr error) {
	user := s.entry().As(s.login)
	user.HTTP.CloseIdleConnections()

	return user.Push(harness.NewImage("team/app", "next", 1000)), user.PullDigests(s.image)
}

// clusterPage returns the Cluster page, as an administrator sees it who ignores the browser's certificate warning.
func (s *site) clusterPage(x *harness.Node) string {
	transport := &http.Transport{DialContext: s.DialContext, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	defer transport.CloseIdleConnections()

	jar, err := cookiejar.New(nil)
	s.Must(err)
	browser := x.Over(&http.Client{Transport: transport, Jar: jar})

	form := url.Values{"name": {"root"}, "password": {password}}
	_, _, err = browser.Do(http.MethodPost, "/-/login", []byte(form.Encode()),
		"Content-Type", "application/x-www-form-urlencoded", "Origin", x.URL())
	s.Must(err)

	_, page, err := browser.Do(http.MethodGet, "/-/cluster", nil, "Accept", "text/html")
	s.Must(err)
	return string(page)
}

// logged reports whether any node has logged a line that contains all the texts.
func (s *site) logged(texts ...string) bool {
	return slices.ContainsFunc(s.Nodes, func(x *harness.Node) bool { return x.Logged(texts...) > 0 })
}
