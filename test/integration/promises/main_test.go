// The nodes open many connections, so they use X25519, which is the cheapest key exchange. Without the second setting,
// Go 1.27.5 would replace ML-KEM with P-384, which costs even more.
//go:debug tlsmlkem=0
//go:debug tlsdemote256ecc=0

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
