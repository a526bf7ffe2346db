package disk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// HangTime is how long a write may take before its disk is considered hung.
	HangTime = 10 * time.Second

	// probeInterval is the time between two scheduled probes.
	probeInterval = 30 * time.Second
	// fullProbeInterval is the longest time between two full probes; see Probe.
	fullProbeInterval = 5 * time.Minute
	// probeAge is how old the last probe may be before Fault and Check request a new one.
	probeAge = 2 * time.Second
	// probeWait is how long Check waits for the probe that it has requested.
	probeWait = 500 * time.Millisecond
	// probeSpace is a size in bytes that exceeds what any probe writes. If a probe runs out of space although this much
	// is free, the cause must be a disk quota.
	probeSpace = 1 << 20
	// recoveryTime is how long probes must keep succeeding after Fail before the disk is considered to work again.
	recoveryTime = time.Minute
)

// ErrHangs means that a write has been waiting for the disk for HangTime or longer.
var ErrHangs = errors.New("the disk hangs")

// Disk represents the disk that holds one of a node's directories. It holds the disk's write budget, and monitors the
// disk's health with small test writes, called probes. It is safe for concurrent use.
type Disk struct {
	Budget
	// Recovered, if it isn't nil, is called when the disk works again after Fail. Set it before calling Run.
	Recovered func()

	probes []*dirProbe
	dir    string
	logger *slog.Logger
	wake   chan struct{} // asks Run for an unscheduled probe
	// suspected is set if the next probe has to be a full one.
	suspected atomic.Bool

	mu      sync.Mutex
	failure error         // the error that Fail has recorded; it is never cleared
	fault   error         // the result of the last probe
	probed  time.Time     // when the last probe ended
	next    chan struct{} // is closed when the next probe ends
}

// New returns the Disk that holds dir. logger may be nil. To monitor the disk, call AddProbe and then Run.
func New(dir string, logger *slog.Logger) *Disk {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}

	return &Disk{dir: dir, logger: logger, wake: make(chan struct{}, 1), next: make(chan struct{})}
}

// AddProbe registers a directory for the probes. Call it before the Disk is in use.
func (d *Disk) AddProbe(p Probe) { d.probes = append(d.probes, &dirProbe{Probe: p}) }

// Wrap is like the function Wrap. If the disk has refused the write, it also requests a full probe, because the
// frequent ones may miss that fault.
func (d *Disk) Wrap(err error) error {
	err = Wrap(err)
	if IsRefused(err) {
		d.suspected.Store(true)
		_, _ = d.result(probeAge)
	}

	return err
}

// Examine is like Measure, but always runs a full probe.
func (d *Disk) Examine(ctx context.Context) {
	d.suspected.Store(true)
	d.Measure(ctx, 0)
}

// Fail records that the disk has refused a write to the Raft log or to the state file. The contents of those files are
// unknown from then on, so the process must not write to them again. Only the first call has an effect.
func (d *Disk) Fail(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.failure != nil {
		return
	}

	d.failure = &FaultError{Dir: d.dir, Err: err}
	d.logger.Error("the disk refuses writes, so this node only serves pulls; "+Remedy(err), "dir", d.dir, "err", err)
}

// Failure returns a *FaultError that wraps the error passed to Fail, or nil if Fail hasn't been called.
func (d *Disk) Failure() error {
	d.mu.Lock()
	defer d.mu.Unlock()

	return d.failure
}

// Fault returns a *FaultError if the last probe failed or Fail has been called, and nil otherwise. If the last probe is
// more than two seconds old, Fault requests a new one, but doesn't wait for it.
func (d *Disk) Fault() error {
	_, err := d.result(probeAge)
	return err
}

// result implements Fault. If the last probe is older than maxAge, it requests a new one, and also returns a channel
// that is closed when that probe ends.
func (d *Disk) result(maxAge time.Duration) (probeDone <-chan struct{}, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if len(d.probes) > 0 && time.Since(d.probed) >= maxAge {
		probeDone = d.next
		select {
		case d.wake <- struct{}{}:
		default:
		}
	}

	return probeDone, cmp.Or(d.fault, d.failure)
}

// Hang returns an error that matches ErrHangs if a write has been running for HangTime or longer, and nil otherwise.
func (d *Disk) Hang() error {
	waiting := d.Load().Waiting
	if waiting < HangTime {
		return nil
	}

	return fmt.Errorf("%w: a write to %s has been waiting for %s", ErrHangs, d.dir, waiting.Round(time.Second))
}

// Check returns nil if the disk is healthy, a *FaultError if it refuses writes, and ErrHangs if a write is stuck. If
// the last probe is outdated, Check first waits up to half a second for a new one, unless the disk is known to be slow.
func (d *Disk) Check(ctx context.Context) error {
	d.Measure(ctx, probeAge)

	if err := d.Fault(); err != nil {
		return err
	}
	return d.Hang()
}

// Measure probes the disk unless the last probe is younger than maxAge, and waits up to half a second for the result.
// It doesn't wait for a disk that is known to be slow. An idle disk reveals in no other way that it has become slow.
func (d *Disk) Measure(ctx context.Context, maxAge time.Duration) {
	probeDone, _ := d.result(maxAge)
	if probeDone == nil || d.Load().Slow {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, probeWait)
	defer cancel()

	select {
	case <-probeDone:
	case <-ctx.Done():
	}
}

// Run probes the disk every 30 seconds, and whenever Fault or Check requests it. It returns when ctx is canceled or
// after it has called Recovered, or immediately if there are no probes. The error is always nil.
func (d *Disk) Run(ctx context.Context) error {
	if len(d.probes) == 0 {
		return nil
	}

	for _, p := range d.probes {
		defer p.closeScratch()
	}

	ticker := time.NewTicker(probeInterval)
	defer ticker.Stop()

	recoveringSince := time.Now()
	for {
		err := d.probe()
		recovering := err == nil && d.Failure() != nil
		if !recovering {
			recoveringSince = time.Now()
		} else if time.Since(recoveringSince) > recoveryTime && d.Recovered != nil {
			d.logger.Warn("the disk accepts writes again; restarting the node", "dir", d.dir)
			d.Recovered()
			return nil
		}

		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		case <-d.wake:
		}
	}
}

// probe runs all probes, and records and returns the first error.
func (d *Disk) probe() error {
	// Only a full probe can show that a disk has recovered from Fail.
	full := d.suspected.Swap(false) || d.Failure() != nil

	var fault error
	for _, p := range d.probes {
		err := d.Do(0, func() error { return p.run(full) })
		merelyFull := IsFull(err) && p.Space.Check(probeSpace) != nil
		if fault == nil && err != nil && !merelyFull {
			fault = &FaultError{Dir: p.Dir, Err: err}
		}
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	switch {
	case errors.Is(fault, syscall.EMFILE), errors.Is(fault, syscall.ENFILE), errors.Is(fault, syscall.ENOMEM):
		// Running out of file descriptors or memory says nothing about the disk, so keep the previous result.
		fault = d.fault
	case fault != nil && d.fault == nil:
		d.logger.Error("can't write to the disk, so this node accepts no pushes; "+Remedy(fault), "err", fault)
	case fault == nil && d.fault != nil:
		d.logger.Info("the disk accepts writes again", "dir", d.dir)
	}

	d.fault = fault
	d.probed = time.Now()
	close(d.next)
	d.next = make(chan struct{})

	// This result also satisfies any request for a probe that arrived in the meantime.
	select {
	case <-d.wake:
	default:
	}

	return fault
}
