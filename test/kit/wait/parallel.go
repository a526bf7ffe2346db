package wait

import (
	"flag"
	"strconv"
	"testing"
)

// SetParallel lets a package run n parallel tests at a time, even on a machine with fewer CPUs. Call it from TestMain
// if the tests spend most of their time waiting. The -parallel flag of `go test` overrides it.
func SetParallel(n int) {
	testing.Init()
	if err := flag.Set("test.parallel", strconv.Itoa(n)); err != nil {
		panic(err)
	}
}
