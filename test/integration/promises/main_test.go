// The nodes open many connections, and post-quantum key exchanges would only cost CPU time.
//go:debug tlsmlkem=0

package promises

import (
	"testing"

	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
)

func TestMain(m *testing.M) {
	fakes3.SetEnvironment()
	harness.Main(m)
}
