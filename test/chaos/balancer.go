package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"

	"github.com/google/go-containerregistry/pkg/v1/remote"

	"pier/test/kit/process"
	"pier/test/kit/testca"
)

const (
	balancerIP   = "10.99.0.1"
	balancerName = "registry.lan"
	// balancerLog is the file with a line for each request, which begins with the client's IP address and an ID.
	balancerLog = "balancer.log"
)

// balancer is a load balancer for which the manual has an example.
type balancer struct {
	// name is the language of the example's code block.
	name    string
	command string
	// complete turns the example into a whole configuration that logs requests to standard output.
	complete func(example string) string
}

func haproxy() balancer {
	// HAProxy 2.6 drops log lines if several threads write at once.
	const logging = `global
  nbthread 1
defaults
  log stdout format raw daemon
`
	// If a reused connection to a node breaks, HAProxy 2.6 closes the client's connection without logging the request.
	// These rules therefore also log the start of each request, in the same columns.
	const logRequests = `frontend registry
  log-format "%ci #%rt %tr ms=%Ta %s %ST %ts in=%U out=%B %HM %HP"
  http-request set-var-fmt(txn.start) "%ci #%rt %tr ms=? ? -1 ?? in=? out=? %[method] %[path]"
  http-request set-var(txn.start) var(txn.start),debug(start,stdout)
`
	additions := strings.NewReplacer(
		"defaults\n", logging, "frontend registry\n", logRequests, "listen nodes\n", "listen nodes\n  no log\n")

	return balancer{"haproxy", "haproxy -db -n 500 -f balancer.conf", additions.Replace}
}

func nginx() balancer {
	const frame = `daemon off; pid nginx.pid; events {}
http {
  log_format short '$remote_addr #$connection.$connection_requests ended $time_local ${request_time}s '
    '$upstream_addr $status $request_method $uri';
  access_log /dev/stdout short;
  %s
}`
	return balancer{"nginx", "nginx -e stderr -p . -c balancer.conf", func(example string) string {
		return fmt.Sprintf(frame, example)
	}}
}

// startBalancer runs a balancer with the manual's configuration, in which only the addresses and paths are changed, and
// logging is added. It waits until the balancer accepts connections.
func (c *cluster) startBalancer(b balancer, certificate *testca.Pair) (stop func(), err error) {
	manual, err := os.ReadFile("docs/guides/proxies.md")
	if err != nil {
		return nil, fmt.Errorf("run this program in the module's root directory: %w", err)
	}

	_, example, _ := strings.Cut(string(manual), "```"+b.name+"\n")
	example, _, _ = strings.Cut(example, "```")
	example = strings.NewReplacer("10.0.0.", "10.99.0.", "/etc/ssl", c.dir).Replace(example)

	err = writeFiles(c.dir, map[string]string{
		"balancer.conf": b.complete(example),
		"registry.crt":  certificate.PEM(),
		"registry.key":  certificate.KeyPEM(),
		"registry.pem":  certificate.PEM() + certificate.KeyPEM(),
	})
	if err != nil {
		return nil, err
	}

	cmd := exec.Command("sh", "-c", "exec "+b.command+" >"+balancerLog+" 2>balancer-errors.log")
	cmd.Dir = c.dir
	stop, err = startDaemon(cmd)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(c.ctx, readyTimeout)
	defer cancel()
	err = process.Poll(ctx, func() error {
		conn, err := net.Dial("tcp", balancerIP+":443")
		if err != nil {
			return err
		}
		return conn.Close()
	})
	if err != nil {
		stop()
		return nil, fmt.Errorf("start %s, whose logs are in %s: %w", b.name, c.dir, err)
	}
	return stop, nil
}

// transportTrusting returns go-containerregistry's default transport, set up to reach a proxy under balancerName.
func transportTrusting(certificate *testca.Pair) *http.Transport {
	transport := remote.DefaultTransport.(*http.Transport).Clone()
	transport.Proxy = nil
	transport.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
	transport.TLSClientConfig.RootCAs.AddCert(certificate.Certificate)
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, strings.Replace(address, balancerName, balancerIP, 1))
	}
	return transport
}
