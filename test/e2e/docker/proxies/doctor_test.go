//go:build e2e

package proxies

import (
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"pier/cmd/pier/clientcheck"
	"pier/test/kit/ports"
	"pier/test/kit/process"
	"pier/test/kit/testca"
	"pier/test/kit/wait"
)

// faultAfter is how many bytes a faulty firewall lets through.
const faultAfter = 128 << 10

// doctorSite is a cluster with the image app:1, and a client's machine that trusts only the root CA.
type doctorSite struct {
	nodes        []*process.Node
	binary       string
	env          []string
	intermediate *testca.Pair
}

func startDoctorSite(t *testing.T) *doctorSite {
	dir := t.TempDir()
	binary, err := process.Build(t.Context(), dir)
	must(t, err)

	nodes := startNodes(t, process.Config{Binary: binary, Args: []string{"--shutdown-delay", "5s"}})
	secret, err := nodes[0].Pier(t.Context(), "robot", "add", "check", "--grant", "push:app")
	must(t, err)

	ref, err := name.ParseReference(strings.TrimPrefix(nodes[0].URL, "http://") + "/app:1")
	must(t, err)
	img, err := random.Image(2<<20, 1)
	must(t, err)
	must(t, remote.Write(ref, img, remote.WithAuth(&authn.Basic{Username: "root", Password: password})))

	root := testca.NewCA("root", time.Hour)
	trusted := filepath.Join(dir, "root.crt")
	must(t, os.WriteFile(trusted, []byte(root.PEM()), 0o600))

	return &doctorSite{
		nodes:  nodes,
		binary: binary,
		env:    []string{"PIER_TOKEN=" + secret, "SSL_CERT_FILE=" + trusted},
		intermediate: root.Sign(&x509.Certificate{
			Subject: pkix.Name{CommonName: "intermediate"}, IsCA: true, BasicConstraintsValid: true,
		}),
	}
}

// way describes what lies between the client and the nodes. The zero value has no fault.
type way struct {
	// edit replaces its first text in the proxy's configuration with the second.
	edit                     [2]string
	lacksChain, hasWrongName bool
	// firewall stands in front of the proxy. It may be nil.
	firewall func(client, proxy net.Conn)
}

// open starts a proxy of the manual, and returns the address for clients.
func (s *doctorSite) open(t *testing.T, p proxy, w way) string {
	var claim ports.Claim
	t.Cleanup(claim.Release)
	port, err := claim.Take()
	must(t, err)

	template := &x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	if w.hasWrongName {
		template = &x509.Certificate{DNSNames: []string{"other.lan"}}
	}

	pair := s.intermediate.Sign(template)
	chain := pair.PEM() + s.intermediate.PEM()
	if w.lacksChain {
		chain = pair.PEM()
	}

	config := p.example(t, s.nodes, port)
	if !strings.Contains(config, w.edit[0]) {
		t.Fatalf("the manual's configuration no longer contains %q", w.edit[0])
	}
	p.start(t, strings.Replace(config, w.edit[0], w.edit[1], 1), chain, pair.KeyPEM())

	address := fmt.Sprint("127.0.0.1:", port)
	wait.Until(t, waitTimeout, "the proxy listens", func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})

	if w.firewall != nil {
		return startFirewall(t, address, w.firewall)
	}
	return address
}

// startFirewall connects each client to the proxy, and leaves the copying to forward. It returns its own address.
func startFirewall(t *testing.T, address string, forward func(client, proxy net.Conn)) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { _ = listener.Close() })

	serve := func(client net.Conn) {
		defer client.Close()
		if proxy, err := net.Dial("tcp", address); err == nil {
			defer proxy.Close()
			forward(client, proxy)
		}
	}

	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go serve(client)
		}
	}()
	return listener.Addr().String()
}

func dropEverything(client, _ net.Conn) { _, _ = io.Copy(io.Discard, client) }

func cutUploads(client, proxy net.Conn) {
	go func() { _, _ = io.Copy(client, proxy) }()
	_, _ = io.CopyN(proxy, client, faultAfter)
}

func stallDownloads(client, proxy net.Conn) {
	go func() { _, _ = io.CopyN(client, proxy, faultAfter) }()
	_, _ = io.Copy(proxy, client)
}

// check runs `pier doctor --image`, and returns its exit code and its report.
func (s *doctorSite) check(t *testing.T, address string) (int, clientcheck.Report) {
	cmd := exec.CommandContext(t.Context(), s.binary, "doctor", "--image", "https://"+address+"/app:1", "-o", "json")
	cmd.Env = s.env
	cmd.Stderr = t.Output()
	output, _ := cmd.Output() // The exit code is returned.

	var report clientcheck.Report
	if err := json.Unmarshal(output, &report); err != nil {
		t.Errorf("pier doctor printed %s, want JSON: %v", output, err)
	}
	return cmd.ProcessState.ExitCode(), report
}

func TestDoctorNoticesFaultsThroughNginx(t *testing.T) {
	s := startDoctorSite(t)
	inLocation := func(line string) way { return way{edit: [2]string{"location / {", "location / { " + line}} }

	if code, report := s.check(t, s.open(t, nginx, way{})); code != 0 || !report.Complete {
		t.Fatalf("through a sound proxy, the check exits with %d and reports %+v, want all steps to pass", code, report)
	}

	for fault, c := range map[string]struct {
		way         way
		step, cause string
	}{
		"firewalled port":       {way{firewall: dropEverything}, "connect", "firewall"},
		"stripped credentials":  {inLocation(`proxy_set_header Authorization "";`), "login", "Authorization"},
		"missing intermediate":  {way{lacksChain: true}, "connect", "intermediate"},
		"wrong name":            {way{hasWrongName: true}, "connect", "another name"},
		"Host without its port": {way{edit: [2]string{"$http_host", "$host"}}, "login", "Host header"},
		"forbidden PATCH":       {inLocation("if ($request_method = PATCH) { return 403; }"), "upload", "PATCH"},
		"body limit":            {inLocation("client_max_body_size 1m;"), "upload", "limits"},
		"cut uploads":           {way{firewall: cutUploads}, "upload", "cuts off"},
		"stalled downloads":     {way{firewall: stallDownloads}, "pull", "stalls downloads"},
	} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()

			code, report := s.check(t, s.open(t, nginx, c.way))
			i := slices.IndexFunc(report.Steps, func(step clientcheck.Step) bool { return step.Cause != "" })
			if code != 3 || i < 0 || report.Steps[i].Name != c.step || !strings.Contains(report.Steps[i].Cause, c.cause) {
				t.Fatalf("the check exits with %d and reports %+v, want 3, and %q for %s", code, report, c.cause, c.step)
			}
			t.Logf("the failed step is %+v", report.Steps[i])
		})
	}
}

func TestDoctorRaisesNoAlarmDuringRollingRestart(t *testing.T) {
	s := startDoctorSite(t)
	address := s.open(t, haproxy, way{})

	restarting, endChecks := context.WithCancel(t.Context())
	var checking sync.WaitGroup
	defer checking.Wait()
	defer endChecks()

	checking.Go(func() {
		checks := 0
		for ; restarting.Err() == nil; checks++ {
			if code, report := s.check(t, address); code != 0 || !report.Complete {
				t.Errorf("during a restart, the check exits with %d and reports %+v, want all steps to pass", code, report)
			}
		}
		t.Logf("%d checks have run", checks)
	})

	for _, node := range s.nodes {
		wait.Until(t, waitTimeout, node.Name+" may stop", func() error {
			_, err := node.Pier(t.Context(), "cluster", "ok-to-stop", node.Name)
			return err
		})

		must(t, node.Stop())
		must(t, node.Start())
		must(t, node.WaitReady(t.Context()))
	}
}
