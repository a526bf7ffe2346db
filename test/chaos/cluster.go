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

	"pier/test/kit/process"
)

// cluster runs a process.Cluster on a network and on disks that can be made to fail, which requires root. The network
// is a bridge in its own namespace, with one more namespace for each node. Each disk is an ext4 file system in a file.
type cluster struct {
	// ctx is canceled when the run is interrupted, which also ends all pauses and requests.
	ctx  context.Context
	name string
	// dir holds the nodes' disk images and logs.
	dir string
	// replicas is the number of nodes that store each blob, or 0 if all of them do.
	replicas  int
	processes *process.Cluster
	// nodes has the same order as processes.Nodes.
	nodes  []*node
	client *http.Client
	// credentials is the Authorization header of all requests, or empty. It is set before the clients start.
	credentials string
	// stalls tracks the goroutines that keep a disk frozen.
	stalls sync.WaitGroup

	mu sync.Mutex
	// cuts holds the links on which all packets are dropped.
	cuts map[link]bool
}

// link is one direction of the network between two nodes. If from is nil, it stands for the clients.
type link struct{ from, to *node }

// shell formats a command line and runs it with sh. If the command fails, the error includes its output.
func shell(format string, args ...any) error {
	line := fmt.Sprintf(format, args...)
	out, err := exec.Command("sh", "-c", line).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", line, err, strings.TrimSpace(string(out)))
	}
	return nil
}

// enterNamespace creates a network namespace with a bridge, and re-executes this program inside it. It returns only if
// that fails.
func enterNamespace(name string) error {
	hub := name + "-hub"
	_ = shell("ip netns del %s 2>/dev/null", hub) // An earlier run may have left the namespace behind.

	const createBridge = `ip netns add %[1]s &&
		ip -n %[1]s link set lo up &&
		ip -n %[1]s link add br0 type bridge &&
		ip -n %[1]s addr add 10.99.0.1/24 dev br0 &&
		ip -n %[1]s link set br0 up`
	if err := shell(createBridge, hub); err != nil {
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

	// Use a private mount namespace too. Otherwise a container that starts during the run would inherit our mounts and
	// keep the disks busy.
	args := []string{unshare, "-m", "--propagation", "private", "nsenter", "--net=/var/run/netns/" + hub, self}
	args = append(args, os.Args[1:]...)
	return syscall.Exec(unshare, args, append(os.Environ(), insideEnv+"="+name))
}

// newCluster sets up the nodes of a scenario, and waits until all of them accept pushes. It returns the cluster even
// after an error, and the caller must always close it.
func newCluster(ctx context.Context, o options, dir string, s scenario) (*cluster, error) {
	c := &cluster{ctx: ctx, name: o.name, dir: dir, replicas: o.replicas, cuts: map[link]bool{}}
	c.client = &http.Client{Transport: &http.Transport{
		DialContext:         (&net.Dialer{Timeout: 2 * time.Second}).DialContext,
		MaxIdleConnsPerHost: 32,
		IdleConnTimeout:     10 * time.Second,
	}}

	zones := make([]string, s.nodes)
	if s.nodes == inZones {
		zones = nodeZones()
		c.replicas = len(storingZones())
	}

	for _, zone := range zones {
		if err := c.add(zone, max(s.disk, smallDisk)); err != nil {
			return c, err
		}
	}

	return c, c.start(o.pier, s.args)
}

// start runs Pier on every node, with additional flags for `pier serve`.
func (c *cluster) start(binary string, args []string) error {
	cfg := process.Config{
		Binary: binary,
		Dir:    c.dir,
		Nodes:  len(c.nodes),
		Args:   append([]string{"--access-log=false", "--metrics-public"}, args...),
	}
	if c.replicas > 0 {
		cfg.Args = append(cfg.Args, "--replicas", fmt.Sprint(c.replicas))
	}

	for _, x := range c.nodes {
		cfg.Hosts = append(cfg.Hosts, process.Host{
			Namespace:     x.namespace,
			Listen:        x.ip + ":5000",
			ClusterListen: x.ip + ":7000",
			DataDir:       x.mount + "/data",
			Args:          zoneArgs(x.zone),
		})
	}

	ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
	defer cancel()
	processes, err := process.Start(ctx, cfg)
	if err != nil {
		return err
	}

	c.processes = processes
	for i, n := range processes.Nodes {
		c.nodes[i].Node = n
	}
	return nil
}

// add creates the network namespace and the disk for one more node.
func (c *cluster) add(zone string, diskMiB int) error {
	number := len(c.nodes) + 1
	name := fmt.Sprintf("n%d", number)
	x := &node{
		cluster:   c,
		namespace: c.name + "-" + name,
		ip:        fmt.Sprintf("10.99.0.%d", 10+number),
		diskImage: filepath.Join(c.dir, name+".img"),
		mount:     filepath.Join(c.dir, name),
		zone:      zone,
	}

	// Remove what the previous scenario may have left behind.
	_ = shell("ip link del v%s 2>/dev/null; ip netns del %s 2>/dev/null", name, x.namespace)
	_ = os.Remove(filepath.Join(c.dir, name+".log"))

	if err := connectToBridge(x.namespace, "v"+name, x.ip); err != nil {
		return err
	}
	c.nodes = append(c.nodes, x)

	const createDisk = "mkdir -p %[1]s && rm -f %[2]s && truncate -s %[3]dM %[2]s && mkfs.ext4 -q -F -m 0 %[2]s"
	if err := shell(createDisk, x.mount, x.diskImage, diskMiB); err != nil {
		return err
	}
	return x.mountDisk()
}

// connectToBridge creates a network namespace, whose interface eth0 leads to the named port of the bridge.
func connectToBridge(namespace, port, ip string) error {
	const connect = `ip netns add %[1]s &&
		ip -n %[1]s link set lo up &&
		ip link add %[2]s type veth peer name eth0 netns %[1]s &&
		ip link set %[2]s master br0 up &&
		ip -n %[1]s addr add %[3]s/24 dev eth0 &&
		ip -n %[1]s link set eth0 up`
	return shell(connect, namespace, port, ip)
}

// cut drops all packets from one node to another, until heal is called.
func (c *cluster) cut(from, to *node) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.cuts[link{from, to}] = true
	return c.applyCuts()
}

// cutBothWays drops all packets between two nodes, until heal is called.
func (c *cluster) cutBothWays(a, b *node) error {
	return errors.Join(c.cut(a, b), c.cut(b, a))
}

// heal restores all links that were cut.
func (c *cluster) heal() error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if len(c.cuts) == 0 {
		return nil
	}

	clear(c.cuts)
	return c.applyCuts()
}

// isolate cuts a node off from all other nodes. Clients can still reach it.
func (c *cluster) isolate(x *node) error {
	var errs []error
	for _, other := range c.nodes {
		if other != x {
			errs = append(errs, c.cutBothWays(x, other))
		}
	}
	return errors.Join(errs...)
}

// unplug is like isolate, but also drops the packets of the clients.
func (c *cluster) unplug(x *node) error {
	return errors.Join(c.isolate(x), c.cut(nil, x))
}

// applyCuts replaces the firewall rules of every node so that they match c.cuts. The caller must hold c.mu.
func (c *cluster) applyCuts() error {
	for _, to := range c.nodes {
		var drops []string
		if c.cuts[link{nil, to}] {
			drops = append(drops, "ip saddr 10.99.0.1 drop;")
		}
		for _, from := range c.nodes {
			if c.cuts[link{from, to}] {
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

// close kills the nodes, and removes their namespaces and, unless keepDisks is true, their disks. The logs remain.
func (c *cluster) close(keepDisks bool) {
	for _, x := range c.nodes {
		if x.Node != nil {
			_ = x.Kill()
		}
		_ = shell("ip netns del %s", x.namespace)

		if err := x.unmountDisk(); err != nil {
			report("unmount a node's disk: %v", err)
		}
		if !keepDisks {
			_ = shell("rm -rf %s %s", x.diskImage, x.mount)
		}
	}
}

// pause sleeps for d, or until the run is interrupted.
func (c *cluster) pause(d time.Duration) {
	select {
	case <-c.ctx.Done():
	case <-time.After(d):
	}
}

func (x *node) mountDisk() error {
	// With noauto_da_alloc, ext4 is as unforgiving as XFS: a file that is renamed without fsync may lose its content.
	return shell("mount -o loop,noauto_da_alloc %s %s", x.diskImage, x.mount)
}

// unmountDisk retries for about five seconds, because a process that was just killed can keep the disk busy.
func (x *node) unmountDisk() error {
	for attempt := 0; ; attempt++ {
		err := shell("umount %s", x.mount)
		if err == nil || attempt == 50 {
			return err
		}
		x.cluster.pause(100 * time.Millisecond)
	}
}

// cutPower simulates a power cut by killing the node and shutting its file system down without a flush. Data that
// wasn't synced is lost, unless the kernel happened to write it already.
func (x *node) cutPower() error {
	if err := x.Kill(); err != nil {
		return err
	}

	mount, err := os.Open(x.mount)
	if err != nil {
		return err
	}
	defer func() { _ = mount.Close() }()

	const (
		ext4IocShutdown          = 0x8004587d
		ext4GoingFlagsNoLogFlush = 2
	)
	flags := uint32(ext4GoingFlagsNoLogFlush)
	_, _, errno := syscall.Syscall(syscall.SYS_IOCTL, mount.Fd(), ext4IocShutdown, uintptr(unsafe.Pointer(&flags)))
	if errno != 0 {
		return fmt.Errorf("shut %s down: %w", x.mount, errno)
	}
	return nil
}

// restorePower remounts the disk after cutPower, which replays the ext4 journal as a reboot would.
func (x *node) restorePower() error {
	if err := x.unmountDisk(); err != nil {
		return err
	}
	return x.mountDisk()
}
