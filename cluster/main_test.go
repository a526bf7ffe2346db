package cluster

import (
	"testing"

	"pier/test/kit/wait"
)

func TestMain(m *testing.M) {
	wait.SetParallel(12)
	wait.Main(m)
}
