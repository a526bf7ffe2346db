package wait

import (
	"flag"
	"strconv"
	"testing"
)

// SetParallel lets a package run n parallel tests at a time, even on fewer processors, because they mostly wait. Call
// it in TestMain. The option -parallel of go test overrides it.
func SetParallel(n int) {
	testing.Init()
	if err := flag.Set("test.parallel", strconv.Itoa(n)); err != nil {
		panic(err)
	}
}
