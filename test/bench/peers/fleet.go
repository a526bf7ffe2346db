package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"pier/test/kit/ports"
)

const (
	// fleetAccount is the user or robot that pulls the image.
	fleetAccount  = "fleet"
	fleetPassword = "the fleet's password"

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
	// staysConnected makes the machines keep their connections open until all of them have finished.
	staysConnected bool
}

// credentials are those of the account that a fleet uses.
type credentials struct{ Name, Password string }

// crowds returns the fleet for a cluster, with its size and duration divided by divisor.
func crowds(divisor int) []fleet {
	return []fleet{{
		name:           "within 60 s, staying connected",
		machines:       10_000 / divisor,
		addresses:      10_000,
		ramp:           time.Minute / time.Duration(divisor),
		staysConnected: true,
	}}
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

// runFleets prints a table row for each fleet and program. It returns an error if any pull from the first program has
// failed.
func runFleets(ctx context.Context, all []fleet, programs []program, dir string) error {
	fmt.Printf("| %-50s | %-12s | failed | median s | last s | CPU s | peak MB |\n|---|---|---:|---:|---:|---:|---:|\n",
		"machines", "server")

	var pierFailures []error
	for _, f := range all {
		for i, p := range programs {
			failed, err := f.run(ctx, p, dir)
			if err != nil {
				return err
			}

			printFailures(p.name, failed)
			if len(failed) > 0 && i == 0 {
				pierFailures = append(pierFailures, fmt.Errorf("%s: %d pulls have failed", f.name, len(failed)))
			}
		}
	}

	return errors.Join(pierFailures...)
}

// printFailures writes to stderr how often each kind of error has occurred.
func printFailures(server string, failed []string) {
	details := regexp.MustCompile(`\d+\.\d+\.\d+\.\d+:\d+|sha256:\w+`)

	counts := make(map[string]int)
	for _, message := range failed {
		counts[details.ReplaceAllString(message, "…")]++
	}

	for message, count := range counts {
		fmt.Fprintf(os.Stderr, "%s: %d × %s\n", server, count, message)
	}
}

// run measures the fleet against a new server, so that earlier fleets don't affect the peak memory use. It prints a
// table row, and returns the errors of the failed pulls.
func (f fleet) run(ctx context.Context, p program, dir string) (failed []string, err error) {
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
	took, failed, err := f.pull(ctx, s, account)
	if err != nil {
		return nil, err
	}
	cpuAfter, err := s.cpu()
	if err != nil {
		return nil, err
	}

	peak, err := s.peakMemory()
	middle, slowest := took[len(took)/2], took[len(took)-1]
	fmt.Printf("| %-50s | %-12s | %6d | %8.1f | %6.1f | %5.1f | %7d |\n", fmt.Sprint(f.machines, " ", f.name), p.name,
		len(failed), middle.Seconds(), slowest.Seconds(), (total(cpuAfter) - total(cpuBefore)).Seconds(), peak>>20)
	return failed, err
}

// createAccount creates the user or robot that the machines log in as. The account is new, so the server hasn't cached
// its credentials yet. createAccount returns nil if the server requires no authentication.
func (f fleet) createAccount(ctx context.Context, s *server) (*credentials, error) {
	if s.tokens == nil {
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
func (f fleet) pull(
	ctx context.Context, s *server, account *credentials,
) (took []time.Duration, failed []string, err error) {
	// The processes keep their connections until this context ends.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// The processes need a moment to start.
	start := time.Now().Add(time.Second)

	groups := make([]machineGroup, (f.machines+machinesPerProcess-1)/machinesPerProcess)
	for i := range f.machines {
		group := &groups[i%len(groups)]
		group.Machines = append(group.Machines, machinePlan{
			URL:     s.url(),
			Address: i % f.addresses,
			Start:   start.Add(f.ramp * time.Duration(i) / time.Duration(f.machines)),
		})
	}

	results := make([][]pullResult, len(groups))
	var processes errgroup.Group
	for i, group := range groups {
		group.CA = s.ca
		group.Account = account
		group.LayerTime = f.layerTime
		group.StaysConnected = f.staysConnected

		processes.Go(func() (err error) {
			results[i], err = group.runInProcess(ctx)
			return err
		})
	}
	if err := processes.Wait(); err != nil {
		return nil, nil, err
	}

	for _, result := range slices.Concat(results...) {
		took = append(took, result.Took)
		if result.Error != "" {
			failed = append(failed, result.Error)
		}
	}

	slices.Sort(took)
	return took, failed, nil
}
