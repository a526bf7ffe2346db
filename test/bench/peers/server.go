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
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"pier/test/kit/ports"
	"pier/test/kit/process"
)

// program describes how to run a registry.
type program struct {
	name, binary string
	// start is a shell script that starts the registry in an empty directory. It can use $BINARY, $PORT, $ADDR (which is
	// 127.0.0.1:$PORT) and $KEYS (the directory with the logs and TLS keys).
	start string
	// nodes is the number of nodes that the script starts. They listen on consecutive ports, beginning with $PORT.
	nodes int
	// roots verifies the registry's certificate. It is nil if the registry serves plain HTTP.
	roots *x509.CertPool
	// credentials is nil if the registry requires no authentication.
	credentials *credentials
	// readOnly is set if the registry doesn't accept pushes.
	readOnly bool
}

type credentials struct{ name, password string }

// programs returns Pier, followed by the programs to compare it with. If old is the path of an earlier build, Pier is
// compared with that build. If old is empty, Pier is compared with the other registries.
func programs(pier, old string, nodes int) []program {
	current := pierProgram("pier", pier, nodes)
	if old != "" {
		return []program{current, pierProgram("old", old, nodes)}
	}

	// The other registries have a single address, so Pier gets its requests at a single node too.
	current.nodes = 1

	// No registry logs requests. For olareg, that is the default.
	if nodes == 1 {
		current.start += " --access-log=false"
	}

	return []program{
		current,
		distributionWith("log: {level: warn, accesslog: {disabled: true}}"),
		zotProgram("zot", false),
		zotProgram("zot-commit", true),
		{name: "olareg", binary: "olareg", nodes: 1, start: `exec "$BINARY" serve --dir data --addr 127.0.0.1 --port $PORT`},
	}
}

// zotProgram returns zot without its default debug log. With commit, zot syncs the files that it writes, as Pier does.
// Deduplication and garbage collection stay on, because Pier does both too.
func zotProgram(name string, commit bool) program {
	script := fmt.Sprintf(`
		echo '{
			"storage": {"rootDirectory": "data", "commit": %t},
			"http": {"address": "127.0.0.1", "port": "'$PORT'"},
			"log": {"level": "warn"}
		}' >config.json
		exec "$BINARY" serve config.json`, commit)

	return program{name: name, binary: "zot", nodes: 1, start: script}
}

// distributionWith returns distribution with an additional top-level section, in YAML's flow style.
func distributionWith(section string) program {
	p := distributionProgram()
	p.start = strings.Replace(p.start, "version: 0.1,", "version: 0.1, "+section+",", 1)
	return p
}

func pierProgram(name, binary string, nodes int) program {
	script := `exec "$BINARY" serve --data-dir data --listen $ADDR --cluster-listen 127.0.0.1:0`
	if nodes > 1 {
		script = fmt.Sprintf(`exec "$BINARY" dev --data-dir data --port $PORT --nodes %d`, nodes)
	}

	return program{name: name, binary: binary, start: script, nodes: nodes}
}

func distributionProgram() program {
	return program{name: "distribution", binary: "registry", nodes: 1, start: `
		echo "{version: 0.1, http: {addr: $ADDR}," \
			"storage: {cache: {blobdescriptor: inmemory}, filesystem: {rootdirectory: data}}}" >config
		OTEL_TRACES_EXPORTER=none exec "$BINARY" serve config`}
}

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

	// urls holds the base URL of each node, and next is the counter with which url rotates through them.
	urls []string
	next atomic.Uint32
	// disk is the path at which this process can reach the file system in the server's mount namespace.
	disk string
	pid  int
	http *http.Client
}

// url returns the base URL of one of the server's nodes, round-robin.
func (s *server) url() string { return s.urls[int(s.next.Add(1))%len(s.urls)] }

// start runs a registry on a new disk, and waits until it is ready. The registry is killed when ctx ends. If its binary
// isn't installed, the error wraps exec.ErrNotFound.
func start(ctx context.Context, p program, dir string, claim *ports.Claim) (*server, error) {
	binary, err := exec.LookPath(p.binary)
	if err != nil {
		return nil, err
	}
	p.binary, err = filepath.Abs(binary)
	if err != nil {
		return nil, err
	}

	port, err := claim.Take(1, 2, 3, 4, 5, 6) // Reserve consecutive ports for up to seven nodes.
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
	cmd.Env = append(os.Environ(),
		"DISK="+disk,
		"KEYS="+dir,
		"BINARY="+p.binary,
		fmt.Sprintf("PORT=%d", port),
		fmt.Sprintf("ADDR=127.0.0.1:%d", port),
	)
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s (the benchmark must run as root): %w", p.name, err)
	}

	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()

	s := newServer(p, cmd.Process.Pid, port, disk)
	if err := s.waitReady(ctx, exited); err != nil {
		return nil, fmt.Errorf("%w; see %s", err, log.Name())
	}
	return s, nil
}

func newServer(p program, pid, firstPort int, disk string) *server {
	transport := &http.Transport{MaxIdleConnsPerHost: 8 * clients, TLSClientConfig: &tls.Config{RootCAs: p.roots}}
	s := &server{
		program: p,
		pid:     pid,
		disk:    filepath.Join("/proc", fmt.Sprint(pid), "root", disk),
		http:    &http.Client{Transport: transport},
	}

	scheme := "http"
	if p.roots != nil {
		scheme = "https"
	}
	for i := range p.nodes {
		s.urls = append(s.urls, fmt.Sprintf("%s://127.0.0.1:%d", scheme, firstPort+i))
	}
	return s
}

// waitReady polls the server until it accepts uploads or, if it is read-only, until it responds.
func (s *server) waitReady(ctx context.Context, exited <-chan error) error {
	for {
		var err error
		if s.readOnly {
			_, _, err = s.client().Want(http.StatusOK, http.MethodGet, "/v2/", nil)
		} else {
			_, err = s.client().StartUpload("ready")
		}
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

// command runs a pier command against the server's data directory, with input on stdin, and returns its output.
func (s *server) command(ctx context.Context, input string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, s.binary, append(args, "--data-dir", "data")...)
	cmd.Dir = s.disk
	cmd.Stdin = strings.NewReader(input)

	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("pier %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return string(out), nil
}

// flush syncs the server's file system, so that its pending writes don't slow down the server that is measured next.
func (s *server) flush() error {
	disk, err := os.Open(s.disk)
	if err != nil {
		return err
	}
	defer func() { _ = disk.Close() }()
	return unix.Syncfs(int(disk.Fd()))
}

// cpu returns the CPU time that the server has used so far.
func (s *server) cpu() (time.Duration, error) {
	return process.CPUTime(s.pid)
}

// peakMemory returns the server's peak resident memory in bytes.
func (s *server) peakMemory() (int64, error) {
	return process.ProcBytes(s.pid, "status", "VmHWM")
}

// settledCPU waits until the server has finished its background work, such as replicating layers, and then returns its
// total CPU time. The server counts as idle when it uses less than 5% of a core.
func (s *server) settledCPU() (time.Duration, error) {
	return process.WaitIdle(context.Background(), s.pid, 100*time.Millisecond)
}
