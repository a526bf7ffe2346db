package wait

import (
	"flag"
	"os"
	"runtime/debug"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// Main runs the tests of a package, and fails if they leak a goroutine. It also makes the garbage collector run less
// often. Call it from TestMain.
//
// Goroutines get 30 seconds to exit, because on shutdown memberlist v0.6.0 doesn't wait for its last probe, and
// net/http doesn't wait for pending dials and closing connections.
func Main(m *testing.M, ignore ...goleak.Option) {
	CollectLessOften()
	goleak.VerifyTestMain(settling{m, ignore}, ignore...)
}

// CollectLessOften lets the heap triple between garbage collections, unless GOGC is set or benchmarks run. Nodes inside
// a test lack the ballast of the real binary, so their small heaps would be collected many times a second.
func CollectLessOften() {
	flag.Parse()
	if os.Getenv("GOGC") == "" && flag.Lookup("test.bench").Value.String() == "" {
		debug.SetGCPercent(200)
	}
}

// settling wraps testing.M so that Run also waits for the remaining goroutines to exit.
type settling struct {
	*testing.M
	ignore []goleak.Option
}

func (s settling) Run() int {
	if code := s.M.Run(); code != 0 {
		return code
	}

	// This loop needs no pause, because goleak.Find sleeps between its own retries.
	deadline := time.Now().Add(30 * time.Second)
	for time.Now().Before(deadline) {
		if goleak.Find(s.ignore...) == nil {
			break
		}
	}
	return 0
}
