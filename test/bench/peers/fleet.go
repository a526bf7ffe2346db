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
	// fleetUser is the administrator who pushes the image, and fleetAccount is the user or robot that pulls it.
	fleetUser     = "root"
	fleetPassword = "the fleet's password"
	fleetAccount  = "fleet"

	// fleetTimeout is how long a fleet may take. Pulls that have not finished by then count as failed.
	fleetTimeout = 4 * time.Minute
)

// fleet is a group of machines that each pull an image with three layers once.
type fleet struct {
	name string
	// machines is the size of the fleet, and addresses is the number of IP addresses that the machines share.
	machines, addresses int
	// ramp is the period over which the starts of the machines are evenly spread.
	ramp time.Duration
	// layerTime is how long a machine takes to download a layer. Zero selects small layers at full speed.
	layerTime time.Duration
	// asUser makes the machines log in with a user's password instead of a robot's secret.
	asUser bool
}

// fleets returns the fleets to measure, with their sizes and durations divided by divisor.
func fleets(divisor int) []fleet {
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

		f.machines /= divisor
		f.ramp /= time.Duration(divisor)
		f.layerTime /= time.Duration(divisor)
	}
	return all
}

// fleetPrograms returns Pier and distribution, configured to serve HTTPS with the files from writeKeys. Only Pier
// requires authentication, because distribution has no token service.
func fleetPrograms(pier string, admin *credentials) []program {
	return []program{
		{name: "pier", binary: pier, nodes: 1, credentials: admin, start: `
			exec "$BINARY" serve --data-dir data --listen $ADDR --cluster-listen 127.0.0.1:0 --tls-cert "$KEYS/crt" \
				--tls-key "$KEYS/key" --admin-user ` + fleetUser + ` --admin-password-file "$KEYS/password"`},
		{name: "distribution", binary: "registry", nodes: 1, start: `
			echo "{version: 0.1, http: {addr: $ADDR, tls: {certificate: $KEYS/crt, key: $KEYS/key}}," \
				"storage: {cache: {blobdescriptor: inmemory}, filesystem: {rootdirectory: data}}}" >config
			OTEL_TRACES_EXPORTER=none exec "$BINARY" serve config`},
	}
}

// runFleets prints a table row for each fleet and server. It returns an error if any pull from Pier has failed.
func runFleets(ctx context.Context, pier, dir string, divisor int) error {
	roots, err := writeKeys(dir)
	if err != nil {
		return err
	}

	fmt.Printf("| %-50s | %-12s | failed | median s | last s | CPU s | peak MB |\n|---|---|---:|---:|---:|---:|---:|\n",
		"machines", "server")

	var pierFailures []error
	for _, f := range fleets(divisor) {
		for _, p := range fleetPrograms(pier, &credentials{fleetUser, fleetPassword}) {
			p.roots = roots
			failed, err := f.run(ctx, p, dir)
			if err != nil {
				return err
			}

			if len(failed) > 0 && p.name == "pier" {
				pierFailures = append(pierFailures, fmt.Errorf("%s: %w", f.name, failed[0]))
			}
		}
	}

	return errors.Join(pierFailures...)
}

// writeKeys writes a server certificate, its key and the administrator's password to dir. It returns a pool with the
// CA that issued the certificate.
func writeKeys(dir string) (*x509.CertPool, error) {
	ca := testca.NewCA("fleet", 24*time.Hour)
	pair := ca.Sign(&x509.Certificate{
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore:   ca.NotBefore,
		NotAfter:    ca.NotAfter,
	})

	files := map[string]string{"crt": pair.PEM(), "key": pair.KeyPEM(), "password": fleetPassword}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			return nil, err
		}
	}

	roots := x509.NewCertPool()
	roots.AddCert(ca.Certificate)
	return roots, nil
}

// run measures the fleet against a new server, so that earlier fleets don't affect the peak memory use. It prints a
// table row, and returns the errors of the failed pulls.
func (f fleet) run(ctx context.Context, p program, dir string) (failed []error, err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var claim ports.Claim
	defer claim.Release()

	s, err := start(ctx, p, dir, &claim)
	if err != nil {
		return nil, err
	}

	layerSize := 20 << 10
	if f.layerTime > 0 {
		layerSize = 2500 << 10
	}
	repo := repository{s, "fleet"}
	if err := repo.pushAndPull("1", newLayers(3, layerSize)); err != nil {
		return nil, err
	}

	account, err := f.createAccount(ctx, s)
	if err != nil {
		return nil, err
	}

	cpuBefore, err := s.cpu()
	if err != nil {
		return nil, err
	}
	took, failed := f.pull(ctx, s, account)
	cpuAfter, err := s.cpu()
	if err != nil {
		return nil, err
	}

	peak, err := s.peakMemory()
	middle, slowest := took[len(took)/2], took[len(took)-1]
	fmt.Printf("| %-50s | %-12s | %6d | %8.1f | %6.1f | %5.1f | %7d |\n", fmt.Sprint(f.machines, " ", f.name), p.name,
		len(failed), middle.Seconds(), slowest.Seconds(), (cpuAfter - cpuBefore).Seconds(), peak>>20)
	return failed, err
}

// createAccount creates the user or robot that the machines log in as. The account is new, so the server hasn't cached
// its credentials yet. createAccount returns nil if the server requires no authentication.
func (f fleet) createAccount(ctx context.Context, s *server) (*credentials, error) {
	if s.credentials == nil {
		return nil, nil
	}

	if !f.asUser {
		out, err := s.command(ctx, "", "robot", "add", fleetAccount, "--grant", "pull:fleet")
		if err != nil {
			return nil, err
		}

		secret := regexp.MustCompile(`pier_\w+`).FindString(out)
		return &credentials{fleetAccount, secret}, nil
	}

	if _, err := s.command(ctx, fleetPassword, "user", "add", fleetAccount, "--password-stdin"); err != nil {
		return nil, err
	}
	if _, err := s.command(ctx, "", "access", "grant", fleetAccount, "pull", "fleet"); err != nil {
		return nil, err
	}
	return &credentials{fleetAccount, fleetPassword}, nil
}

// pull lets every machine pull the image. It returns the durations of all pulls in ascending order, and the errors of
// those that failed.
func (f fleet) pull(ctx context.Context, s *server, account *credentials) (took []time.Duration, failed []error) {
	ctx, cancel := context.WithTimeout(ctx, fleetTimeout)
	defer cancel()

	took = make([]time.Duration, f.machines)
	errs := make([]error, f.machines)

	var pulls sync.WaitGroup
	for i := range f.machines {
		pulls.Go(func() {
			<-time.After(f.ramp * time.Duration(i) / time.Duration(f.machines))

			m := newMachine(s, i%f.addresses, account, f.layerTime)
			defer m.http.CloseIdleConnections()

			began := time.Now()
			errs[i] = m.pull(ctx)
			took[i] = time.Since(began)
		})
	}
	pulls.Wait()

	slices.Sort(took)
	return took, slices.DeleteFunc(errs, func(err error) bool { return err == nil })
}
