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
	d.AddProbe(dir, DataMark, NewSpace(dir, Reserve{}, nil), func() error {
		if err := fault.Load(); err != nil {
			return *err
		}
		return nil
	})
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
