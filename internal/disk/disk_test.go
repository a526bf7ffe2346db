package disk

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"pier/test/kit/bubble"
)

// runDisk runs a Disk whose probe returns the error in fault.
func runDisk(t *testing.T, fault *atomic.Pointer[error], recovered func()) *Disk {
	dir := t.TempDir()
	d := New(dir, nil)
	d.Recovered = recovered
	if err := Claim(dir, DataMark); err != nil {
		t.Fatal(err)
	}
	result := func() error {
		if err := fault.Load(); err != nil {
			return *err
		}
		return nil
	}
	d.AddProbe(Probe{Dir: dir, Mark: DataMark, Space: NewSpace(dir, Reserve{}, nil), Inspect: result, Write: result})
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	go func() { _ = d.Run(ctx) }()
	return d
}

func TestCheckNamesCauseAndRemedy(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var fault atomic.Pointer[error]
		d := runDisk(t, &fault, nil)

		for cause, want := range map[error]string{
			syscall.EROFS: "mount it for writing", syscall.EXDEV: "--blob-dir", syscall.EACCES: "as the user",
			syscall.EDQUOT: "quota", syscall.EIO: "disk errors",
		} {
			fault.Store(new(error(&fs.PathError{Op: "open", Path: "/data/uploads", Err: cause})))
			time.Sleep(probeAge)
			err := d.Check(t.Context())
			if !errors.Is(err, ErrFaulty) || !strings.Contains(err.Error(), "/data/uploads") ||
				!strings.Contains(err.Error()+Remedy(err), want) {
				t.Errorf("Check after %q = %v with the remedy %q, want ErrFaulty with the path and %q",
					cause, err, Remedy(err), want)
			}
		}

		fault.Store(nil)
		time.Sleep(probeInterval + time.Second)
		if err := d.Fault(); err != nil {
			t.Errorf("Fault = %v one probe interval after the disk recovered, want nil", err)
		}

		fault.Store(new(error(syscall.EMFILE)))
		time.Sleep(probeAge)
		if err := d.Check(t.Context()); err != nil {
			t.Errorf("Check with too many open files = %v, want nil because that isn't a disk fault", err)
		}
	})
}

func TestFullProbesAreRareUntilAWriteFails(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		if err := Claim(dir, DataMark); err != nil {
			t.Fatal(err)
		}

		var fullProbes atomic.Int64
		var isBroken atomic.Bool
		write := func() error {
			fullProbes.Add(1)
			if isBroken.Load() {
				return syscall.EXDEV
			}
			return nil
		}

		d := New(dir, nil)
		inspect := func() error { return CheckAccess(dir) }
		d.AddProbe(Probe{Dir: dir, Mark: DataMark, Space: NewSpace(dir, Reserve{}, nil), Inspect: inspect, Write: write})
		go func() { _ = d.Run(t.Context()) }()

		check := func() error {
			time.Sleep(probeAge)
			return d.Check(t.Context())
		}

		for end := time.Now().Add(fullProbeInterval + time.Minute); time.Now().Before(end); {
			if err := check(); err != nil {
				t.Fatal(err)
			}
		}
		if got := fullProbes.Load(); got != 2 {
			t.Errorf("six minutes of health checks caused %d full probes, want 2", got)
		}

		for name, suspect := range map[string]func(){
			"a refused write": func() { _ = d.Wrap(syscall.EXDEV) },
			"Examine":         func() { d.Examine(t.Context()) },
		} {
			isBroken.Store(true)
			suspect()
			for range 2 {
				if err := check(); !errors.Is(err, syscall.EXDEV) {
					t.Errorf("Check after %s = %v, want the error of the full probe", name, err)
				}
			}

			isBroken.Store(false)
			if err := check(); err != nil {
				t.Errorf("Check after the repair = %v, want nil", err)
			}
		}

		if _, err := os.Stat(filepath.Join(dir, ProbeFile)); err == nil {
			t.Error("the probes have left a file, want none")
		}
	})
}

func TestRecoveryIsReportedButTheFaultStays(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var fault atomic.Pointer[error]
		var recovered atomic.Bool
		d := runDisk(t, &fault, func() { recovered.Store(true) })
		time.Sleep(time.Hour)

		fault.Store(new(error(syscall.EROFS)))
		d.Fail(syscall.EROFS)
		time.Sleep(time.Hour)

		fault.Store(nil)
		time.Sleep(recoveryTime / 2)
		if recovered.Load() {
			t.Error("the Recovered callback ran after half of recoveryTime, want it to wait for the full time")
		}

		time.Sleep(2 * recoveryTime)
		if err := d.Fault(); !recovered.Load() || !errors.Is(err, syscall.EROFS) {
			t.Errorf("recovered = %t with the fault %v, want true, and EROFS to stay until a restart", recovered.Load(), err)
		}
	})
}

func TestProbeFoldersNamesAMissingFolderAndLeavesNoFiles(t *testing.T) {
	a, b := t.TempDir(), t.TempDir()
	if err := ProbeFolders(a, b); err != nil {
		t.Error(err)
	}
	missing := filepath.Join(b, "missing")
	if err := ProbeFolders(a, b, missing); err == nil || !strings.Contains(err.Error(), missing) {
		t.Errorf("ProbeFolders with a missing folder = %v, want an error that names it", err)
	}
	for _, dir := range []string{a, b} {
		if left, err := os.ReadDir(dir); len(left) > 0 || err != nil {
			t.Errorf("the files left by the probe = %v, %v, want none", left, err)
		}
	}
}
