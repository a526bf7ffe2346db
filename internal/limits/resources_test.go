package limits

import (
	"math"
	"testing"
	"testing/fstest"
)

func TestMemoryLimitComesFromCgroupsOrMeminfo(t *testing.T) {
	const machine = "MemTotal:        1048576 kB\nMemFree: 1 kB\n"
	for name, x := range map[string]struct {
		files map[string]string
		want  int64
	}{
		"not Linux": {nil, math.MaxInt},
		"machine":   {map[string]string{"proc/meminfo": machine, "proc/self/cgroup": "0::/\n"}, 1 << 30},
		"container": {map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "500\n"}, 500},
		"parent group": {map[string]string{
			"proc/meminfo": machine, "proc/self/cgroup": "0::/a/b\n",
			"sys/fs/cgroup/a/b/memory.max": "max\n", "sys/fs/cgroup/a/memory.high": "700\n",
		}, 700},
		"version 1": {map[string]string{
			"proc/self/cgroup": "5:cpu:/x\n4:memory:/docker/1\n", "sys/fs/cgroup/memory/memory.limit_in_bytes": "900\n",
		}, 900},
	} {
		root := fstest.MapFS{}
		for path, text := range x.files {
			root[path] = &fstest.MapFile{Data: []byte(text)}
		}

		if got := memoryOf(root); got != x.want {
			t.Errorf("%s: the memory limit = %d bytes, want %d", name, got, x.want)
		}
	}
}

func TestConnectionLimitFollowsFilesAndMemory(t *testing.T) {
	for r, want := range map[Resources]int64{
		{}: 16384, {Files: 1024}: 384, {Files: 20_000}: 8976, {Files: 65536, Memory: 256 << 20}: 2048, {Memory: 1}: 16,
	} {
		if got := r.Connections(); got != want {
			t.Errorf("Connections with the resources %+v = %d, want %d", r, got, want)
		}
	}
}

func TestCachesShrinkWithTheMemory(t *testing.T) {
	for memory, want := range map[int64]int{0: 64, 4 << 30: 64, 512 << 20: 32, 128 << 20: 16} {
		if got := (Resources{Memory: memory}).cacheSize(64); got != want {
			t.Errorf("with %d bytes of memory, a cache of 64 has the size %d, want %d", memory, got, want)
		}
	}
}
