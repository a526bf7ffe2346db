package disk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"
)

const (
	// HangTime is how long a write may take before its disk counts as hanging.
	HangTime = 10 * time.Second

	probeInterval = 30 * time.Second
	// probeAge is the age at which Fault and Check ask for a new probe.
	probeAge = 2 * time.Second
	// probeWait is how long Check waits for that probe.
	probeWait = 500 * time.Millisecond
	// probeSpace is more than a probe needs. If it fails for lack of space although this much is free, a quota is the
	// cause.
	probeSpace = 1 << 20
	// recoveryTime is how long probes must succeed after Fail before the disk counts as working again.
	recoveryTime = time.Minute
)

// ErrHangs says that a write has been waiting for the disk for HangTime.
var ErrHangs = errors.New("the disk hangs")

// Disk is the disk under one of a node's directories: its write budget, and whether it takes writes. It is safe for
// concurrent use.
type Disk struct {
	Budget
	// Recovered is called when the disk works again after Fail. It may be nil. Set it before Run.
	Recovered func()

	probes []func() error
	dir    string
	logger *slog.Logger
	wake   chan struct{}

	mu      sync.Mutex
	failure error         // see Fail
	fault   error         // of the last probe
	probed  time.Time     // when the last probe ended
	next    chan struct{} // closed when the next probe has ended
}

// New returns the Disk that dir is on. The logger may be nil.
func New(dir string, logger *slog.Logger) *Disk {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	return &Disk{dir: dir, logger: logger, wake: make(chan struct{}, 1), next: make(chan struct{})}
}

// AddProbe adds a function that writes to a directory as a push would, see ProbeFolders. It isn't called if the
// directory has lost its mark: the disk may have been unmounted. The probe may fail if space says that the disk is
// full, which is no fault. Call AddProbe before the Disk is in use.
func (d *Disk) AddProbe(dir string, mark Mark, space *Space, probe func() error) {
	d.probes = append(d.probes, func() error {
		err := d.Do(0, func() error {
			if _, err := os.Lstat(filepath.Join(dir, string(mark))); err != nil {
				return err
			}
			return probe()
		})
		if err != nil && !(IsFull(err) && space.Check(probeSpace) != nil) {
			return &FaultError{Dir: dir, Err: err}
		}
		return nil
	})
}

// Fail records that the disk has refused a write to the Raft log or to the state. The contents of these files are then
// unknown, so the process must not write to them again. Only the first call counts.
func (d *Disk) Fail(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.failure == nil {
		d.failure = &FaultError{Dir: d.dir, Err: err}
		d.logger.Error("the disk refuses writes, so this node only serves pulls; "+Remedy(err), "dir", d.dir, "err", err)
	}
}

// Failure returns the error of Fail as a *FaultError, or nil.
func (d *Disk) Failure() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.failure
}

// Fault returns a *FaultError if the last probe has failed, or after Fail. It doesn't wait, but asks for a new probe if
// the last one is old.
func (d *Disk) Fault() error {
	_, err := d.result()
	return err
}

// result also returns a channel that closes after the new probe, or nil if it didn't ask for one.
func (d *Disk) result() (next <-chan struct{}, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.probes) > 0 && time.Since(d.probed) >= probeAge {
		next = d.next
		select {
		case d.wake <- struct{}{}:
		default:
		}
	}
	if d.fault != nil {
		return next, d.fault
	}
	return next, d.failure
}

// Hang returns an error that matches ErrHangs if a write has been running for HangTime.
func (d *Disk) Hang() error {
	if waiting := d.Load().Waiting; waiting >= HangTime {
		return fmt.Errorf("%w: a write to %s has been waiting for %s", ErrHangs, d.dir, waiting.Round(time.Second))
	}
	return nil
}

// Check returns the error of Fault or of Hang. It waits a moment for a new probe if the last one is old.
func (d *Disk) Check(ctx context.Context) error {
	if next, _ := d.result(); next != nil && !d.Load().Slow {
		ctx, cancel := context.WithTimeout(ctx, probeWait)
		defer cancel()
		select {
		case <-next:
		case <-ctx.Done():
		}
	}
	if err := d.Fault(); err != nil {
		return err
	}
	return d.Hang()
}

// Run probes the disk until ctx ends: regularly, and when Fault or Check ask for it. It returns nil.
func (d *Disk) Run(ctx context.Context) error {
	tick := time.NewTicker(probeInterval)
	defer tick.Stop()
	for working := time.Now(); len(d.probes) > 0; {
		if d.probe() != nil || d.Failure() == nil {
			working = time.Now()
		} else if time.Since(working) > recoveryTime && d.Recovered != nil {
			d.logger.Warn("the disk takes writes again; restarting the node", "dir", d.dir)
			d.Recovered()
			return nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		case <-d.wake:
		}
	}
	return nil
}

func (d *Disk) probe() error {
	var err error
	for _, probe := range d.probes {
		err = cmp.Or(err, probe())
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE), errors.Is(err, syscall.ENOMEM):
		err = d.fault // the probe has learned nothing about the disk
	case err != nil && d.fault == nil:
		d.logger.Error("can't write to the disk, so this node takes no pushes; "+Remedy(err), "err", err)
	case err == nil && d.fault != nil:
		d.logger.Info("the disk takes writes again", "dir", d.dir)
	}
	d.fault, d.probed = err, time.Now()
	close(d.next)
	d.next = make(chan struct{})
	select {
	case <-d.wake: // this probe answers the requests that came while it ran
	default:
	}
	return err
}
