package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// The speed of a slow disk.
const (
	slowBytes  = 4 << 20 // a second
	slowWrites = 100     // a second
)

// slowDisks slows some disks down while large layers arrive. No node may end.
func slowDisks(n int) func(*workload) error {
	return func(w *workload) error {
		v := w.some(n)
		err := each(v, (*node).throttle)
		large, done := w.seed.Add(1), make(chan struct{})
		go func() {
			defer close(done)
			upload(func() *node { return v[0] }, "large", newBlob(large, 10*slowBytes)) // no image needs it
		}()
		w.wait(10*time.Second, 15*time.Second)
		err = errors.Join(err, each(v, (*node).unthrottle))
		<-done
		return err
	}
}

// hangingDisk lets every write of the leader hang for longer than it may lead with such a disk.
func hangingDisk(w *workload) error {
	x := w.leader()
	if err := shell("fsfreeze --freeze %s", x.mount); err != nil {
		return err
	}
	w.wait(12*time.Second, 16*time.Second)
	return shell("fsfreeze --unfreeze %s", x.mount)
}

// cgroups returns the root of the control groups that limit disks, and whether they have version 1.
func cgroups() (root string, v1 bool) {
	if _, err := os.Stat("/sys/fs/cgroup/blkio"); err == nil {
		return "/sys/fs/cgroup/blkio", true
	}
	return "/sys/fs/cgroup", false
}

// throttle moves the node's process to a control group that limits the writes to its disk.
func (x *node) throttle() error {
	var st syscall.Stat_t
	if err := syscall.Stat(x.mount, &st); err != nil {
		return err
	}
	device := fmt.Sprintf("%d:%d", unix.Major(uint64(st.Dev)), unix.Minor(uint64(st.Dev)))
	root, v1 := cgroups()
	limit := "echo %[2]s wbps=%[3]d wiops=%[4]d >io.max"
	if v1 {
		limit = "echo %[2]s %[3]d >blkio.throttle.write_bps_device && echo %[2]s %[4]d >blkio.throttle.write_iops_device"
	}
	return shell("mkdir -p %[1]s && cd %[1]s && "+limit+" && echo %[5]d >cgroup.procs",
		filepath.Join(root, x.namespace), device, slowBytes, slowWrites, x.PID())
}

func (x *node) unthrottle() error {
	root, _ := cgroups()
	return shell("echo %d >%s/cgroup.procs; rmdir %s", x.PID(), root, filepath.Join(root, x.namespace))
}
