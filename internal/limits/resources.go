package limits

import (
	"cmp"
	"io/fs"
	"math"
	"os"
	"path"
	"runtime/debug"
	"strconv"
	"strings"
	"syscall"
)

const (
	maxConnections = 16384
	minConnections = 16
	// connectionMemory is about what a download over TLS takes, with the garbage collector's margin.
	connectionMemory = 128 << 10
	// maxReservedFiles is how many file descriptors are kept from clients, or a quarter of all if that is less. They are
	// for the cluster port, copies between nodes, the state and the logs.
	maxReservedFiles = 2048
)

// Resources is what a process may use. A field that is 0 limits nothing.
type Resources struct {
	Memory int64 // bytes
	Files  int64 // file descriptors
}

// Available returns the resources of this process. Its memory is the least of the machine's memory, the limits of its
// control groups, and GOMEMLIMIT.
func Available() Resources {
	return Resources{Memory: min(memoryOf(os.DirFS("/")), debug.SetMemoryLimit(-1)), Files: OpenFiles()}
}

// OpenFiles returns how many file descriptors this process may have. Go has raised the soft limit to the hard one.
func OpenFiles() int64 {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return math.MaxInt32
	}
	return int64(min(limit.Cur, math.MaxInt32))
}

// Connections returns how many connections of clients a node keeps. Each of them may also have a blob's file open.
func (r Resources) Connections() int64 {
	files := cmp.Or(r.Files, math.MaxInt32)
	files -= min(files/4, maxReservedFiles)
	return max(minConnections, min(files/2, r.Part(connectionMemory, maxConnections)))
}

// Part returns the memory divided by n, but at most limit and at least 1.
func (r Resources) Part(n, limit int64) int64 {
	return max(1, min(cmp.Or(r.Memory, math.MaxInt64)/n, limit))
}

// memoryOf reads the memory of a process from the files of Linux. Without them it returns the size of an int's range.
func memoryOf(root fs.FS) int64 {
	least := int64(math.MaxInt)
	read := func(name string) string {
		text, _ := fs.ReadFile(root, name) // most of these files don't exist
		return string(text)
	}
	lower := func(number string, unit int64) {
		if n, err := strconv.ParseInt(strings.TrimSpace(number), 10, 64); err == nil && n > 0 {
			least = min(least, n*unit)
		}
	}
	_, total, _ := strings.Cut(read("proc/meminfo"), "MemTotal:")
	total, _, _ = strings.Cut(total, "kB")
	lower(total, 1<<10)
	for line := range strings.Lines(read("proc/self/cgroup")) {
		_, line, _ = strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(line, ":")
		if controllers != "" && controllers != "memory" {
			continue
		}
		for group, last := path.Join("/", group), ""; group != last; group, last = path.Dir(group), group {
			for _, name := range []string{"memory.max", "memory.high", "memory.limit_in_bytes"} {
				lower(read(path.Join("sys/fs/cgroup", controllers, group, name)), 1)
			}
		}
	}
	return least
}
