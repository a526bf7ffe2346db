package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"pier/test/process"
)

// cluster puts a process.Cluster on a network and disks that can fail, which needs root. The network is a bridge in a
// namespace of its own with one more namespace for each node. A disk is an ext4 file system in a file.
type cluster struct {
	ctx       context.Context // ends with the run; pauses end with it
	name      string
	dir       string // disks and logs
	replicas  int
	processes *process.Cluster
	nodes     []*node // in the order of processes.Nodes
	client    *http.Client

	mu   sync.Mutex
	cuts map[[2]*node]bool // [from, to]: packets are dropped
}

// shell runs a command line.
func shell(format string, args ...any) error {
	line := fmt.Sprintf(format, args...)
	out, err := exec.Command("sh", "-c", line).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", line, err, strings.TrimSpace(string(out)))
	}
	return nil
}

// enterNamespace runs this program anew inside a network namespace with a bridge. It returns only when that fails.
func enterNamespace(name string) error {
	hub := name + "-hub"
	_ = shell("ip netns del %s 2>/dev/null", hub) // of a run that was killed
	err := shell("ip netns add %[1]s && ip -n %[1]s link set lo up && ip -n %[1]s link add br0 type bridge && "+
		"ip -n %[1]s addr add 10.99.0.1/24 dev br0 && ip -n %[1]s link set br0 up", hub)
	if err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	unshare, err := exec.LookPath("unshare")
	if err != nil {
		return err
	}
	// The mounts are private too: a container that starts meanwhile would copy them and keep the disks busy.
	args := append([]string{unshare, "-m", "--propagation", "private", "nsenter", "--net=/var/run/netns/" + hub, self},
		os.Args[1:]...)
	return syscall.Exec(unshare, args, append(os.Environ(), insideEnv+"="+name))
}

// newCluster sets the nodes up and returns once all take pushes.
func newCluster(ctx context.Context, o options, dir string, s scenario) (*cluster, error) {
	c := &cluster{ctx: ctx, name: o.name, dir: dir, replicas: o.replicas, cuts: map[[2]*node]bool{}}
	c.client = &http.Client{Transport: &http.Transport{
		DialContext: (&net.Dialer{Timeout: 2 * time.Second}).DialContext, MaxIdleConnsPerHost: 32,
		IdleConnTimeout: 10 * time.Second,
	}}
	zones := make([]string, s.nodes)
	if s.nodes == inZones {
		zones, c.replicas = nodeZones(), len(storingZones())
	}
	cfg := process.Config{
		Binary: o.pier, Dir: dir, Nodes: len(zones),
		Args: append([]string{"--access-log=false", "--metrics-public"}, s.args...),
	}
	if c.replicas > 0 {
		cfg.Args = append(cfg.Args, "--replicas", fmt.Sprint(c.replicas))
	}
	for i, zone := range zones {
		if err := c.add(i, max(s.disk, 250)); err != nil {
			return c, err
		}
		x := c.nodes[i]
		cfg.Hosts = append(cfg.Hosts, process.Host{
			Namespace: x.namespace, Listen: x.ip + ":5000", ClusterListen: x.ip + ":7000", DataDir: x.mount + "/data",
		})
		if x.zone = zone; zone != "" {
			cfg.Hosts[i].Args = zoneArgs(zone)
		}
	}
	start, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var err error
	if c.processes, err = process.Start(start, cfg); err != nil {
		return c, err
	}
	for i, n := range c.processes.Nodes {
		c.nodes[i].Node = n
	}
	return c, nil
}

// add makes a node's namespace and disk, of so many megabytes.
func (c *cluster) add(i, megabytes int) error {
	name := fmt.Sprintf("n%d", i+1)
	namespace, ip := c.name+"-"+name, fmt.Sprintf("10.99.0.%d", 11+i)
	_ = shell("ip link del v%s 2>/dev/null; ip netns del %s 2>/dev/null", name, namespace) // of the case before
	err := shell(
		"ip netns add %[1]s && ip -n %[1]s link set lo up && ip link add v%[2]s type veth peer name eth0 netns %[1]s && "+
			"ip link set v%[2]s master br0 up && ip -n %[1]s addr add %[3]s/24 dev eth0 && ip -n %[1]s link set eth0 up",
		namespace, name, ip)
	if err != nil {
		return err
	}
	x := &node{
		cluster: c, namespace: namespace, ip: ip, diskImage: filepath.Join(c.dir, name+".img"), mount: filepath.Join(c.dir, name),
	}
	c.nodes = append(c.nodes, x)
	_ = os.Remove(filepath.Join(c.dir, name+".log")) // of the case before
	if err := shell("mkdir -p %[1]s && rm -f %[2]s && truncate -s %[3]dM %[2]s && mkfs.ext4 -q -F -m 0 %[2]s",
		x.mount, x.diskImage, megabytes); err != nil {
		return err
	}
	return x.mountDisk()
}

// cut drops what one node sends to another; heal ends all cuts.
func (c *cluster) cut(from, to *node) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cuts[[2]*node{from, to}] = true
	return c.applyCuts()
}

func (c *cluster) heal() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.cuts) == 0 {
		return nil
	}
	clear(c.cuts)
	return c.applyCuts()
}

func (c *cluster) isolate(x *node) error {
	var err error
	for _, y := range c.nodes {
		if y != x {
			err = errors.Join(err, c.cut(x, y), c.cut(y, x))
		}
	}
	return err
}

// applyCuts puts the cuts in force. The caller has the lock.
func (c *cluster) applyCuts() error {
	for _, to := range c.nodes {
		var drops []string
		for _, from := range c.nodes {
			if c.cuts[[2]*node{from, to}] {
				drops = append(drops, "ip saddr "+from.ip+" drop;")
			}
		}
		cmd := exec.Command("nsenter", "--net=/var/run/netns/"+to.namespace, "nft", "-f", "-")
		cmd.Stdin = strings.NewReader("add table ip chaos; delete table ip chaos; table ip chaos { chain in { " +
			"type filter hook input priority 0; " + strings.Join(drops, " ") + " }\n }\n")
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("nft: %w: %s", err, out)
		}
	}
	return nil
}

// close ends the nodes and removes all but their logs.
func (c *cluster) close(keep bool) {
	for _, x := range c.nodes {
		if x.Node != nil {
			_ = x.Kill()
		}
		_ = shell("ip netns del %s", x.namespace)
		if err := x.unmountDisk(); err != nil {
			report("%v", err)
		}
		if !keep {
			_ = shell("rm -rf %s %s", x.diskImage, x.mount)
		}
	}
}

// pause waits, or returns early when the run ends.
func (c *cluster) pause(d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-c.ctx.Done():
	case <-timer.C:
	}
}

func (x *node) mountDisk() error {
	// noauto_da_alloc: as on XFS, a rename without fsync may lose the file's content
	return shell("mount -o loop,noauto_da_alloc %s %s", x.diskImage, x.mount)
}

func (x *node) unmountDisk() error {
	for try := 0; ; try++ {
		err := shell("umount %s", x.mount)
		if err == nil || try == 50 {
			return err
		}
		x.cluster.pause(100 * time.Millisecond) // the process that was killed still holds it
	}
}

// cutPower ends the node and its disk as a power cut does: what wasn't synced, and didn't happen to be written, is
// gone.
func (x *node) cutPower() error {
	if err := x.Kill(); err != nil {
		return err
	}
	f, err := os.Open(x.mount)
	if err != nil {
		return err
	}
	const shutdown, noLogFlush = 0x8004587d, uint32(2) // EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH
	how := noLogFlush
	_, _, errno := syscall.Syscall(syscall.SYS_IOCTL, f.Fd(), shutdown, uintptr(unsafe.Pointer(&how)))
	_ = f.Close()
	if errno != 0 {
		return fmt.Errorf("shut %s down: %w", x.mount, errno)
	}
	return nil
}

// restorePower brings the disk back as a boot does: the journal is replayed.
func (x *node) restorePower() error {
	if err := x.unmountDisk(); err != nil {
		return err
	}
	return x.mountDisk()
}
