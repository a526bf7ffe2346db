package api

import (
	"testing"

	"pier/test/kit/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
