package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A slow disk is limited to this many written bytes and write operations per second.
const (
	slowBytes  = 4 << 20
	slowWrites = 100
)

// slowDisks throttles the disks of n nodes while a large blob is uploaded. No node may exit because of that.
func slowDisks(n int) func(*workload) error {
	return func(w *workload) error {
		victims := w.some(n)
		err := each(victims, (*node).throttle)

		// The upload only keeps the disk busy. No image uses the blob, so the result doesn't matter.
		var uploading sync.WaitGroup
		defer uploading.Wait()
		uploading.Go(func() { victims[0].upload("large", newBlob(w.seed.Add(1), 10*slowBytes)) })

		w.wait(10*time.Second, 15*time.Second)
		return errors.Join(err, each(victims, (*node).unthrottle))
	}
}

// hangingDisk blocks all writes to the leader's disk for so long that the node has to give up the leadership.
func hangingDisk(w *workload) error {
	leader := w.leader()
	if err := shell("fsfreeze --freeze %s", leader.mount); err != nil {
		return err
	}

	w.wait(12*time.Second, 16*time.Second)
	return shell("fsfreeze --unfreeze %s", leader.mount)
}

// cgroups returns the root of the cgroup hierarchy that limits disk I/O, and whether the system uses cgroup v1.
func cgroups() (root string, v1 bool) {
	if _, err := os.Stat("/sys/fs/cgroup/blkio"); err == nil {
		return "/sys/fs/cgroup/blkio", true
	}
	return "/sys/fs/cgroup", false
}

// throttle moves the node's process to a cgroup that limits the writes to its disk.
func (x *node) throttle() error {
	var stat syscall.Stat_t
	if err := syscall.Stat(x.mount, &stat); err != nil {
		return err
	}
	device := fmt.Sprintf("%d:%d", unix.Major(uint64(stat.Dev)), unix.Minor(uint64(stat.Dev)))

	root, v1 := cgroups()
	setLimits := fmt.Sprintf("echo %s wbps=%d wiops=%d >io.max", device, slowBytes, slowWrites)
	if v1 {
		setLimits = fmt.Sprintf("echo %s %d >blkio.throttle.write_bps_device && ", device, slowBytes) +
			fmt.Sprintf("echo %s %d >blkio.throttle.write_iops_device", device, slowWrites)
	}

	group := filepath.Join(root, x.namespace)
	return shell("mkdir -p %s && cd %s && %s && echo %d >cgroup.procs", group, group, setLimits, x.PID())
}

func (x *node) unthrottle() error {
	root, _ := cgroups()
	return shell("echo %d >%s/cgroup.procs; rmdir %s", x.PID(), root, filepath.Join(root, x.namespace))
}
