package doctor

import (
	"testing"

	"pier/api/client"
	"pier/internal/limits"
)

func TestLowOpenFileLimitCausesAWarning(t *testing.T) {
	for files, warns := range map[int64]bool{0: false, 1024: true, 65536: false} {
		got := (&Doctor{Resources: limits.Resources{Files: files}}).checkLimits()
		if (got.Level != client.Fine("", "").Level) != warns {
			t.Errorf("the finding for a limit of %d open files = %+v, want a warning: %t", files, got, warns)
		}
	}
}
