package harness

import (
	"testing"

	"pier/test/kit/wait"
)

// Main is the TestMain of packages that start clusters. It also checks that the tests leave no goroutine behind.
func Main(m *testing.M) {
	wait.SetParallel(12)
	wait.Main(m)
}
