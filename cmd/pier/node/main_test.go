package node

import (
	"testing"

	"pier/test/kit/wait"
)

func TestMain(m *testing.M) {
	wait.SetParallel(6)
	wait.Main(m)
}
