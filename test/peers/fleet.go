package main

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"time"

	"pier/test/kit/ports"
	"pier/test/kit/testca"
)

const (
	fleetUser, fleetPassword = "root", "the fleet's password"
	fleetAccount             = "fleet"
	// fleetTimeout ends a row. Clients that haven't finished by then have failed.
	fleetTimeout = 4 * time.Minute
)

// fleet is a row of the table: machines that each pull an image of three layers once.
type fleet struct {
	name                string
	machines, addresses int
	ramp                time.Duration // the machines start evenly within this time
	layerTime           time.Duration // how long a machine takes for a layer; 0 means small layers at full speed
	asUser              bool          // they log in with a user's password, not with a robot's secret
}

func fleets(share int) []fleet {
	all := []fleet{
		{name: "at once, each from its own address", machines: 1000, addresses: 1000},
		{name: "at once, from one address", machines: 1000, addresses: 1},
		{name: "within 15 s, from one address", machines: 1000, addresses: 1, ramp: 15 * time.Second},
		{name: "from one address, 85 s for a layer", machines: 300, addresses: 1, layerTime: 85 * time.Second},
		{name: "from their own addresses, 85 s for a layer", machines: 500, addresses: 500, layerTime: 85 * time.Second},
		{name: "within 10 s, with a password", machines: 1000, addresses: 1000, ramp: 10 * time.Second, asUser: true},
	}
	for i := range all {
		f := &all[i]
		if f.layerTime > 0 {
			f.ramp = 15 * time.Second
		}
		f.machines, f.ramp, f.layerTime = f.machines/share, f.ramp/time.Duration(share), f.layerTime/time.Duration(share)
	}
	return all
}

// fleetPrograms serve HTTPS with the files in $KEYS. Distribution has no token service, so it needs no login.
func fleetPrograms(pier string, login *credentials) []program {
	return []program{
		{name: "pier", binary: pier, nodes: 1, credentials: login, start: `
			exec "$BINARY" serve --data-dir data --listen $ADDR --cluster-listen 127.0.0.1:0 --tls-cert "$KEYS/crt" \
				--tls-key "$KEYS/key" --admin-user ` + fleetUser + ` --admin-password-file "$KEYS/password"`},
		{name: "distribution", binary: "registry", nodes: 1, start: `
			echo "{version: 0.1, http: {addr: $ADDR, tls: {certificate: $KEYS/crt, key: $KEYS/key}}," \
				"storage: {cache: {blobdescriptor: inmemory}, filesystem: {rootdirectory: data}}}" >config
			OTEL_TRACES_EXPORTER=none exec "$BINARY" serve config`},
	}
}

// runFleets prints a row for each fleet and server. It returns an error if a pull from Pier has failed.
func runFleets(ctx context.Context, pier, dir string, share int) error {
	roots, err := writeKeys(dir)
	if err != nil {
		return err
	}
	fmt.Printf("| %-50s | %-12s | failed | median s | last s | CPU s | peak MB |\n|---|---|---:|---:|---:|---:|---:|\n",
		"machines", "server")
	var failure error
	for _, f := range fleets(share) {
		for _, p := range fleetPrograms(pier, &credentials{fleetUser, fleetPassword}) {
			p.roots = roots
			failed, err := f.run(ctx, p, dir)
			if err != nil {
				return err
			}
			if len(failed) > 0 && p.credentials != nil {
				failure = errors.Join(failure, fmt.Errorf("%s: %w", f.name, failed[0]))
			}
		}
	}
	return failure
}

// writeKeys writes a certificate, its key and the user's password, and returns the certificate's CA.
func writeKeys(dir string) (*x509.CertPool, error) {
	ca := testca.NewCA("fleet", 24*time.Hour)
	pair := ca.Sign(&x509.Certificate{
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, NotBefore: ca.NotBefore, NotAfter: ca.NotAfter,
	})
	roots := x509.NewCertPool()
	roots.AddCert(ca.Certificate)
	for name, text := range map[string]string{"crt": pair.PEM(), "key": pair.KeyPEM(), "password": fleetPassword} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			return nil, err
		}
	}
	return roots, nil
}

// run starts a server of its own, so that the peak of memory is that of this fleet. It returns the failed pulls.
func (f fleet) run(ctx context.Context, p program, dir string) (failed []error, err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var claim ports.Claim
	defer claim.Release()
	s, err := start(ctx, p, dir, &claim)
	if err != nil {
		return nil, err
	}
	size := 20 << 10
	if f.layerTime > 0 {
		size = 2500 << 10
	}
	if err := (repository{s, "fleet"}).pushAndPull("1", newLayers(3, size)); err != nil {
		return nil, err
	}
	who, err := f.createAccount(ctx, s)
	if err != nil {
		return nil, err
	}
	before, err := s.cpu()
	if err != nil {
		return nil, err
	}
	took, failed := f.pull(ctx, s, who)
	after, err := s.cpu()
	if err != nil {
		return nil, err
	}
	peak, err := s.peakMemory()
	fmt.Printf("| %-50s | %-12s | %6d | %8.1f | %6.1f | %5.1f | %7d |\n", fmt.Sprint(f.machines, " ", f.name), p.name,
		len(failed), took[len(took)/2].Seconds(), took[len(took)-1].Seconds(), (after - before).Seconds(), peak>>20)
	return failed, err
}

// createAccount adds the fleet's account, which has never logged in. It returns nil for a server without logins.
func (f fleet) createAccount(ctx context.Context, s *server) (*credentials, error) {
	if s.credentials == nil {
		return nil, nil
	}
	if f.asUser {
		if _, err := s.command(ctx, fleetPassword, "user", "add", fleetAccount, "--password-stdin"); err != nil {
			return nil, err
		}
		_, err := s.command(ctx, "", "access", "grant", fleetAccount, "pull", "fleet")
		return &credentials{fleetAccount, fleetPassword}, err
	}
	out, err := s.command(ctx, "", "robot", "add", fleetAccount, "--grant", "pull:fleet")
	return &credentials{fleetAccount, regexp.MustCompile(`pier_\w+`).FindString(out)}, err
}

// pull returns the sorted times of all machines, and the errors of those that failed.
func (f fleet) pull(ctx context.Context, s *server, who *credentials) (took []time.Duration, failed []error) {
	ctx, cancel := context.WithTimeout(ctx, fleetTimeout)
	defer cancel()
	took, failed = make([]time.Duration, f.machines), make([]error, f.machines)
	var all sync.WaitGroup
	for i := range f.machines {
		all.Go(func() {
			<-time.After(f.ramp * time.Duration(i) / time.Duration(f.machines))
			m := newMachine(s, i%f.addresses, who, f.layerTime)
			defer m.http.CloseIdleConnections()
			began := time.Now()
			failed[i] = m.pull(ctx)
			took[i] = time.Since(began)
		})
	}
	all.Wait()
	slices.Sort(took)
	return took, slices.DeleteFunc(failed, func(err error) bool { return err == nil })
}
