package wait

import (
	"flag"
	"runtime"
	"strconv"
	"testing"
)

// SetParallel lets a package run n parallel tests at a time, even on a machine with fewer CPUs. Call it from TestMain
// if some tests wait on the real clock. Tests in a bubble never do, and more of them than CPUs only evict each other
// from the CPUs' caches. The -parallel flag of `go test` overrides it.
func SetParallel(n int) {
	testing.Init()
	if err := flag.Set("test.parallel", strconv.Itoa(max(n, runtime.GOMAXPROCS(0)))); err != nil {
		panic(err)
	}
}
