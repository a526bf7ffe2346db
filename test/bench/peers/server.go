package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"pier/test/kit/ports"
	"pier/test/kit/process"
)

// newDisk is a shell script that mounts a new file system at $DISK. The kernel frees the loop device and the disk image
// when the mount disappears. The loop device uses direct I/O, because otherwise every write would pass through the page
// cache twice, which doesn't happen with a real disk.
const newDisk = `
	set -e
	mkdir -p "$DISK"
	truncate -s 20G "$DISK.img"
	mkfs.ext4 -q -F "$DISK.img"
	LOOP=$(losetup --find --show --direct-io=on "$DISK.img")
	mount -o noinit_itable "$LOOP" "$DISK"
	losetup --detach "$LOOP"
	rm "$DISK.img"
	cd "$DISK"
	`

// server is a running registry.
type server struct {
	program
	members []member

	// next is the counter with which url rotates through the members.
	next atomic.Uint32
	http *http.Client
}

// member is one node of a server.
type member struct {
	url, ip string
	// pid is the registry's process. minioPID is the MinIO server on the same node, or 0 if there is none.
	pid, minioPID int
	// disk is the path at which this process can reach the file system in the node's mount namespace.
	disk string
}

// pids returns all processes of the node.
func (m member) pids() []int {
	if m.minioPID == 0 {
		return []int{m.pid}
	}
	return []int{m.pid, m.minioPID}
}

// url returns the base URL of one of the server's nodes, round-robin.
func (s *server) url() string { return s.urlOf(int(s.next.Add(1))) }

// urlOf returns the base URL of the nth node that receives requests, and starts over after the last one.
func (s *server) urlOf(n int) string {
	if s.onlyFirst {
		return s.members[0].url
	}
	return s.members[n%len(s.members)].url
}

// start runs each node of a registry on a new disk, and waits until all are ready. The nodes are killed when ctx ends.
// If the binary isn't installed, the error wraps exec.ErrNotFound.
func start(ctx context.Context, p program, dir string, claim *ports.Claim) (*server, error) {
	binary, err := exec.LookPath(p.binary)
	if err != nil {
		return nil, err
	}
	p.binary, err = filepath.Abs(binary)
	if err != nil {
		return nil, err
	}

	nodePorts := make([]int, p.nodes)
	for i := range nodePorts {
		nodePorts[i], err = claim.Take()
		if err != nil {
			return nil, err
		}
	}

	s := newServer(p)
	exited := make(chan error, 2*p.nodes) // A node has up to two processes.
	for i := range p.nodes {
		if err := s.startNode(ctx, dir, nodePorts, i, exited); err != nil {
			return nil, err
		}
	}

	if p.isOnMinIO() {
		if err := s.startMinIO(ctx, dir, exited); err != nil {
			return nil, fmt.Errorf("%w; see the logs in %s", err, dir)
		}
	}

	if err := s.waitUntil(ctx, s.checkReady, exited); err != nil {
		return nil, fmt.Errorf("%w; see the logs in %s", err, dir)
	}
	return s, nil
}

func newServer(p program) *server {
	transport := &http.Transport{MaxIdleConnsPerHost: 8 * clients, TLSClientConfig: clientTLS(p.ca)}
	s := &server{program: p, http: &http.Client{Transport: transport}}

	if p.tokens != nil {
		source := func(repo string) (string, error) { return p.tokens(s.client(), repo) }
		s.http.Transport = &tokenTransport{next: transport, source: source}
	}
	return s
}

// startNode starts the ith node, and adds it to s.members. When its process ends, the result is sent to exited.
func (s *server) startNode(ctx context.Context, dir string, nodePorts []int, i int, exited chan<- error) error {
	ip, port := "127.0.0.1", nodePorts[i]
	script := newDisk
	namespaces := uintptr(syscall.CLONE_NEWNS)

	if s.nodes > 1 {
		isLast := i == s.nodes-1
		if err := link(port).create(ctx, s.distant && isLast); err != nil {
			return err
		}

		ip = link(port).nodeIP()
		script += link(port).attachScript()
		namespaces |= syscall.CLONE_NEWNET
	}

	var join []string
	for _, port := range nodePorts {
		join = append(join, link(port).nodeIP()+":7000")
	}

	disk := s.mountPoint(dir, i)
	address := fmt.Sprintf("%s:%d", ip, port)
	cmd := exec.CommandContext(ctx, "sh", "-c", script+s.start)
	cmd.Env = append(os.Environ(),
		"DISK="+disk,
		"KEYS="+dir,
		"BINARY="+s.binary,
		"IP="+ip,
		fmt.Sprint("PORT=", port),
		"ADDR="+address,
		"NODE="+nodeName(i),
		"JOIN="+strings.Join(join, ","),
	)
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: namespaces, Pdeathsig: syscall.SIGKILL}
	if err := startLogged(cmd, disk+".log", exited); err != nil {
		return fmt.Errorf("start %s: %w", s.name, err)
	}

	scheme := "http://"
	if s.ca != "" {
		scheme = "https://"
	}

	pid := cmd.Process.Pid
	disk = filepath.Join("/proc", fmt.Sprint(pid), "root", disk)
	s.members = append(s.members, member{url: scheme + address, ip: ip, pid: pid, disk: disk})
	return nil
}

func nodeName(i int) string { return fmt.Sprint("n", i+1) }

// mountPoint returns the path of the ith node's disk, as that node sees it.
func (s *server) mountPoint(dir string, i int) string {
	return filepath.Join(dir, s.name+"-"+nodeName(i))
}

// startLogged starts a command that writes its output to a new file. When the process ends, the result is sent to
// exited.
func startLogged(cmd *exec.Cmd, logPath string, exited chan<- error) error {
	log, err := os.Create(logPath)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()

	cmd.Stdout = log
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		return err
	}

	go func() { exited <- cmd.Wait() }()
	return nil
}

// waitUntil polls the starting server until check succeeds, for up to two minutes.
func (s *server) waitUntil(ctx context.Context, check func(context.Context) error, exited <-chan error) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()

	for {
		err := check(ctx)
		if err == nil {
			return nil
		}

		select {
		case status := <-exited:
			return fmt.Errorf("%s exited during startup: %v", s.name, status)
		case <-ctx.Done():
			return fmt.Errorf("%s isn't ready: %w", s.name, err)
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// checkReady succeeds if the server accepts uploads or, if it is read-only, responds. In a Pier cluster, it also makes
// the first node the leader, so that the nodes of two builds have the same roles.
func (s *server) checkReady(ctx context.Context) error {
	if s.readOnly {
		_, _, err := s.client().Want(http.StatusOK, http.MethodGet, "/v2/", nil)
		return err
	}

	if _, err := s.client().StartUpload("ready"); err != nil {
		return err
	}
	if s.nodes == 1 || s.isOnMinIO() {
		return nil
	}

	for _, m := range s.members {
		if _, _, err := s.client().Want(http.StatusOK, http.MethodGet, m.url+"/readyz?for=push", nil); err != nil {
			return err
		}
	}

	_, err := s.command(ctx, "", "cluster", "transfer", nodeName(0))
	return err
}

// command runs a pier command against the first node's data directory, with input on stdin, and returns its output.
func (s *server) command(ctx context.Context, input string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, s.binary, append(args, "--data-dir", "data")...)
	cmd.Dir = s.members[0].disk
	cmd.Stdin = strings.NewReader(input)

	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("pier %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return string(out), nil
}

// flush syncs the server's file systems, so that its pending writes don't slow down the server that is measured next.
func (s *server) flush() error {
	for _, m := range s.members {
		disk, err := os.Open(m.disk)
		if err != nil {
			return err
		}

		if err := errors.Join(unix.Syncfs(int(disk.Fd())), disk.Close()); err != nil {
			return err
		}
	}
	return nil
}

// cpu returns the CPU time that the processes of each node have used so far.
func (s *server) cpu() ([]time.Duration, error) {
	times := make([]time.Duration, len(s.members))
	for i, m := range s.members {
		for _, pid := range m.pids() {
			used, err := process.CPUTime(pid)
			if err != nil {
				return nil, err
			}
			times[i] += used
		}
	}
	return times, nil
}

func total(times []time.Duration) (sum time.Duration) {
	for _, t := range times {
		sum += t
	}
	return sum
}

// peakMemory returns the highest peak resident memory of a node, in bytes.
func (s *server) peakMemory() (int64, error) {
	var highest int64
	for _, m := range s.members {
		peak, err := process.ProcBytes(m.pid, "status", "VmHWM")
		if err != nil {
			return 0, err
		}
		highest = max(highest, peak)
	}
	return highest, nil
}

// totalPeakMemory adds up the peak resident memory of all processes on all nodes, in bytes.
func (s *server) totalPeakMemory() (int64, error) {
	var sum int64
	for _, m := range s.members {
		for _, pid := range m.pids() {
			peak, err := process.ProcBytes(pid, "status", "VmHWM")
			if err != nil {
				return 0, err
			}
			sum += peak
		}
	}
	return sum, nil
}

// idleInterval is how long a process must use less than 5% of a core to count as idle.
const idleInterval = 100 * time.Millisecond

// settledCPU waits until the server has finished its background work, such as replicating layers, and then returns the
// CPU time of each node.
func (s *server) settledCPU() ([]time.Duration, error) {
	for _, m := range s.members {
		if _, err := process.WaitIdle(context.Background(), m.pid, idleInterval); err != nil {
			return nil, err
		}
		if err := m.settleMinIO(); err != nil {
			return nil, err
		}
	}
	return s.cpu()
}

var sentBytes = regexp.MustCompile(`eth0:\s*(?:\d+\s+){8}(\d+)`)

// sent returns how many bytes each node of a cluster has sent so far, to other nodes and to clients. It returns nil for
// a single node.
func (s *server) sent() ([]int64, error) {
	if s.nodes == 1 {
		return nil, nil
	}

	counts := make([]int64, s.nodes)
	for i, m := range s.members {
		devices, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/dev", m.pid))
		if err != nil {
			return nil, err
		}

		match := sentBytes.FindSubmatch(devices)
		if match == nil {
			return nil, fmt.Errorf("node %s of %s has no network interface", nodeName(i), s.name)
		}
		if _, err := fmt.Sscan(string(match[1]), &counts[i]); err != nil {
			return nil, err
		}
	}
	return counts, nil
}
