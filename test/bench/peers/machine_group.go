package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"
)

const (
	// machinesPerProcess keeps the sockets of a process below a limit of 20,000 open files, which not every system lets
	// even root raise.
	machinesPerProcess = 4000

	// machinesVariable is set in the environment of a process that runs a machineGroup.
	machinesVariable = "PEERS_MACHINES"
)

// machineGroup is the part of a fleet that runs in one process.
type machineGroup struct {
	Machines       []machinePlan
	CA             string
	Account        *credentials
	LayerTime      time.Duration
	StaysConnected bool
}

// machinePlan says when a machine pulls, from which node, and with which of the fleet's addresses.
type machinePlan struct {
	URL     string
	Address int
	Start   time.Time
}

// pullResult is the outcome of one machine's pull.
type pullResult struct {
	Took time.Duration
	// Error is empty if the pull has succeeded.
	Error string
}

// runInProcess runs the group in a new process of this program, and returns its results. The process lives until ctx
// ends.
func (g machineGroup) runInProcess(ctx context.Context) ([]pullResult, error) {
	input, err := json.Marshal(g)
	if err != nil {
		return nil, err
	}

	cmd := exec.CommandContext(ctx, "/proc/self/exe")
	cmd.Env = append(os.Environ(), machinesVariable+"=1")
	cmd.Stdin = bytes.NewReader(input)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}

	output, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = cmd.Wait() })

	var results []pullResult
	if err := json.NewDecoder(output).Decode(&results); err != nil {
		return nil, fmt.Errorf("read the results of the machines: %w", err)
	}
	return results, nil
}

// runMachines is the other side of runInProcess. It reads a group from stdin, writes the results to stdout, and then
// waits until ctx ends.
func runMachines(ctx context.Context) error {
	var g machineGroup
	if err := json.NewDecoder(os.Stdin).Decode(&g); err != nil {
		return err
	}

	pulling, cancel := context.WithTimeout(ctx, fleetTimeout)
	defer cancel()

	trust := clientTLS(g.CA)
	results := make([]pullResult, len(g.Machines))

	var pulls sync.WaitGroup
	for i, plan := range g.Machines {
		pulls.Go(func() {
			<-time.After(time.Until(plan.Start))

			m := newMachine(plan, trust, g.Account, g.LayerTime)
			if !g.StaysConnected {
				defer m.http.CloseIdleConnections()
			}

			began := time.Now()
			if err := m.pull(pulling); err != nil {
				results[i].Error = err.Error()
			}
			results[i].Took = time.Since(began)
		})
	}
	pulls.Wait()

	if err := json.NewEncoder(os.Stdout).Encode(results); err != nil {
		return err
	}

	<-ctx.Done()
	return nil
}
