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
	"sync"
	"syscall"
)

const (
	// The limit for client connections depends on the process's resources, but always stays between these two bounds.
	maxConnections = 16384
	minConnections = 16

	// connectionMemory is roughly how many bytes one download over TLS uses, including headroom for Go's garbage
	// collector.
	connectionMemory = 128 << 10
	// A quarter of the file descriptors, but at most maxReservedFiles, are not available to clients. They are reserved for
	// the cluster port, replication, the state file and the logs.
	maxReservedFiles = 2048
)

// Resources describes what a process may use. A field that is 0 means no limit.
type Resources struct {
	Memory int64 // the memory, in bytes
	Files  int64 // the number of file descriptors
}

// Available returns the resources of this process. Memory is the smallest of the machine's physical memory, the limits
// of the process's cgroups, and GOMEMLIMIT.
func Available() Resources {
	// With a negative argument, SetMemoryLimit only reads the limit.
	goMemoryLimit := debug.SetMemoryLimit(-1)
	return Resources{Memory: min(memoryOf(os.DirFS("/")), goMemoryLimit), Files: OpenFiles()}
}

// OpenFiles returns how many file descriptors this process may open, or math.MaxInt32 if the limit is unknown. It reads
// the soft limit, which Go raises to the hard limit at startup.
func OpenFiles() int64 {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return math.MaxInt32
	}

	return int64(min(limit.Cur, math.MaxInt32))
}

// Connections returns how many client connections a node with these resources can keep open at once.
func (r Resources) Connections() int64 {
	files := cmp.Or(r.Files, math.MaxInt32)
	files -= min(files/4, maxReservedFiles)

	// A connection may need two file descriptors: one for its socket, and one for a blob.
	limitByFiles := files / 2
	limitByMemory := r.Part(connectionMemory, maxConnections)
	return max(minConnections, min(limitByFiles, limitByMemory))
}

// Part returns r.Memory divided by n, but at most limit and at least 1. It scales the size of a pool to the available
// memory.
func (r Resources) Part(n, limit int64) int64 {
	memory := cmp.Or(r.Memory, math.MaxInt64)
	return max(1, min(memory/n, limit))
}

// fullCacheMemory is the memory, in bytes, from which the caches have their full sizes.
const fullCacheMemory = 1 << 30

var processResources = sync.OnceValue(Available)

// CacheSize returns the size of a cache in this process, in the unit of full. With less than 1 GiB of memory, all
// caches shrink in proportion, down to a quarter of their full sizes.
func CacheSize(full int) int { return processResources().cacheSize(full) }

func (r Resources) cacheSize(full int) int {
	memory := max(r.Part(1, fullCacheMemory), fullCacheMemory/4)
	return int(int64(full) * memory / fullCacheMemory)
}

// memoryOf returns how many bytes of memory this process can use, according to Linux's /proc and /sys files below root.
// If those files don't exist, it returns math.MaxInt.
func memoryOf(root fs.FS) int64 {
	// Which files exist depends on the system and on the cgroup version, so a missing file is treated as empty.
	read := func(name string) string {
		text, _ := fs.ReadFile(root, name)
		return string(text)
	}

	memory := int64(math.MaxInt)
	limitTo := func(number string, unit int64) {
		n, err := strconv.ParseInt(strings.TrimSpace(number), 10, 64)
		if err == nil && n > 0 {
			memory = min(memory, n*unit)
		}
	}

	_, total, _ := strings.Cut(read("proc/meminfo"), "MemTotal:")
	total, _, _ = strings.Cut(total, "kB")
	limitTo(total, 1<<10)

	for _, dir := range memoryCgroups(read("proc/self/cgroup")) {
		for _, name := range []string{"memory.max", "memory.high", "memory.limit_in_bytes"} {
			limitTo(read(path.Join(dir, name)), 1)
		}
	}

	return memory
}

// memoryCgroups parses the contents of /proc/self/cgroup. It returns the directories of all cgroups that can limit the
// process's memory, which are its own cgroups and their ancestors.
func memoryCgroups(membership string) []string {
	var dirs []string
	for line := range strings.Lines(membership) {
		// A line has the form ID:CONTROLLERS:PATH. With cgroup v2, the list of controllers is empty.
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(rest, ":")
		if controllers != "" && controllers != "memory" {
			continue
		}

		mount := path.Join("sys/fs/cgroup", controllers)
		for dir := path.Join("/", group); dir != "/"; dir = path.Dir(dir) {
			dirs = append(dirs, path.Join(mount, dir))
		}
		dirs = append(dirs, mount)
	}

	return dirs
}
