package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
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
)

// program is a registry. The shell runs start in an empty directory; $ADDR is 127.0.0.1:$PORT, and $KEYS is
// the directory of the logs.
type program struct {
	name, binary, start string
	nodes               int            // on successive ports
	roots               *x509.CertPool // nil without HTTPS
	credentials         *credentials   // nil if the registry is open
	readOnly            bool           // it takes no pushes
}

type credentials struct{ name, password string }

// programs returns Pier and what to compare it with: an old build of Pier, or else the other registries.
func programs(pier, old string, nodes int) []program {
	serve := `exec "$BINARY" serve --data-dir data --listen $ADDR --cluster-listen 127.0.0.1:0`
	if nodes > 1 {
		serve = fmt.Sprintf(`exec "$BINARY" dev --data-dir data --port $PORT --nodes %d`, nodes)
	}
	if old != "" {
		return []program{
			{name: "pier", binary: pier, start: serve, nodes: nodes}, {name: "old", binary: old, start: serve, nodes: nodes},
		}
	}
	return []program{
		{name: "pier", binary: pier, start: serve, nodes: 1},
		{name: "distribution", binary: "registry", nodes: 1, start: `
			echo "{version: 0.1, http: {addr: $ADDR}," \
				"storage: {cache: {blobdescriptor: inmemory}, filesystem: {rootdirectory: data}}}" >config
			OTEL_TRACES_EXPORTER=none exec "$BINARY" serve config`},
		{name: "zot", binary: "zot", nodes: 1, start: `
			echo '{"storage": {"rootDirectory": "data"}, "http": {"address": "127.0.0.1", "port": "'$PORT'"}}' >config.json
			exec "$BINARY" serve config.json`},
		{name: "olareg", binary: "olareg", nodes: 1, start: `exec "$BINARY" serve --dir data --addr 127.0.0.1 --port $PORT`},
	}
}

// newDisk mounts a new file system at $DISK. The kernel frees the loop device and the image's space when the mount
// ends. Without direct I/O, each write to the disk would be copied to the page cache a second time, as no real disk
// does it.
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
	urls []string // of its nodes
	next atomic.Uint32
	disk string // seen from outside its mount namespace
	pid  int
	http *http.Client
}

// url returns the URL of another node for each call.
func (s *server) url() string { return s.urls[int(s.next.Add(1))%len(s.urls)] }

// start starts a registry and waits until it accepts uploads. The registry ends with ctx.
func start(ctx context.Context, p program, dir string, claim *ports.Claim) (*server, error) {
	binary, err := exec.LookPath(p.binary)
	if err != nil {
		return nil, err
	}
	if binary, err = filepath.Abs(binary); err != nil {
		return nil, err
	}
	p.binary = binary
	port, err := claim.Take(1, 2, 3, 4, 5, 6) // for up to seven nodes
	if err != nil {
		return nil, err
	}
	disk := filepath.Join(dir, p.name)
	log, err := os.Create(disk + ".log")
	if err != nil {
		return nil, err
	}
	defer func() { _ = log.Close() }()
	cmd := exec.CommandContext(ctx, "sh", "-c", newDisk+p.start)
	cmd.Env = append(os.Environ(), "DISK="+disk, "KEYS="+dir, "BINARY="+binary, fmt.Sprintf("PORT=%d", port),
		fmt.Sprintf("ADDR=127.0.0.1:%d", port))
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s as root: %w", p.name, err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	s := &server{
		program: p, pid: cmd.Process.Pid,
		disk: filepath.Join("/proc", fmt.Sprint(cmd.Process.Pid), "root", disk),
		http: &http.Client{Transport: &http.Transport{
			MaxIdleConnsPerHost: 8 * clients, TLSClientConfig: &tls.Config{RootCAs: p.roots},
		}},
	}
	scheme := "http"
	if p.roots != nil {
		scheme = "https"
	}
	for i := range p.nodes {
		s.urls = append(s.urls, fmt.Sprintf("%s://127.0.0.1:%d", scheme, port+i))
	}
	for {
		_, _, err := s.do(http.MethodPost, s.url()+"/v2/ready/blobs/uploads/", blob{}, http.StatusAccepted)
		if p.readOnly {
			_, _, err = s.do(http.MethodGet, s.url()+"/v2/", blob{}, http.StatusOK)
		}
		if err == nil {
			return s, nil
		}
		select {
		case end := <-ended:
			return nil, fmt.Errorf("%s ended: %v; see %s", p.name, end, log.Name())
		case <-ctx.Done():
			return nil, fmt.Errorf("%s isn't ready: %w; see %s", p.name, err, log.Name())
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// command runs a command of Pier on the server's machine, and returns its output.
func (s *server) command(ctx context.Context, input string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, s.binary, append(args, "--data-dir", "data")...)
	cmd.Dir, cmd.Stdin = s.disk, strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("pier %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return string(out), nil
}

// flush writes what the server left in memory, so that the next server doesn't wait for it.
func (s *server) flush() error {
	disk, err := os.Open(s.disk)
	if err != nil {
		return err
	}
	defer func() { _ = disk.Close() }()
	return unix.Syncfs(int(disk.Fd()))
}

// cpu returns the processor time that the server has used.
func (s *server) cpu() (time.Duration, error) {
	var t unix.Timespec
	err := unix.ClockGettime(int32(^s.pid<<3|2), &t) // as clock_getcpuclockid(3) does
	return time.Duration(t.Nano()), err
}

// peakMemory returns the most bytes of memory that the server has had.
func (s *server) peakMemory() (int64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.pid))
	if err != nil {
		return 0, err
	}
	var kibibytes int64
	_, err = fmt.Sscanf(string(regexp.MustCompile(`VmHWM:.*`).Find(status)), "VmHWM: %d", &kibibytes)
	return kibibytes << 10, err
}

// settledCPU waits until the server has nothing left to do, such as copying layers to other nodes, and returns cpu.
func (s *server) settledCPU() (time.Duration, error) {
	const interval = 100 * time.Millisecond
	last, err := s.cpu()
	for range time.Tick(interval) {
		before := last
		if last, err = s.cpu(); err != nil || last-before < interval/20 {
			break
		}
	}
	return last, err
}
