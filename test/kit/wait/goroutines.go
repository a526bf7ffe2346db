package wait

import (
	"testing"
	"time"

	"go.uber.org/goleak"
)

// Main runs the tests of a package, and fails if they leave a goroutine behind. It gives goroutines half a minute to
// end: memberlist v0.6.0 doesn't wait for its last probe, nor net/http for its dials and closing connections.
func Main(m *testing.M, ignore ...goleak.Option) {
	goleak.VerifyTestMain(settling{m, ignore}, ignore...)
}

type settling struct {
	*testing.M
	ignore []goleak.Option
}

func (s settling) Run() int {
	code := s.M.Run()
	for end := time.Now().Add(30 * time.Second); code == 0 && goleak.Find(s.ignore...) != nil && time.Now().Before(end); {
	}
	return code
}
