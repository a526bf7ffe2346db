package images

import (
	"strings"
	"testing"

	"pier/fsm"
	"pier/internal/pattern"
)

func TestTrustedNamesAreLimitedInCharacters(t *testing.T) {
	for length, wantValid := range map[int]bool{0: false, 255: true, 256: false} {
		gate := fsm.ScanGate{Tags: pattern.NewTagList("v*"), FailOn: "high", Trusted: []string{strings.Repeat("é", length)}}
		if err := checkScanGate(gate); (err == nil) != wantValid {
			t.Errorf("a name of %d characters: got error %v, want valid = %t", length, err, wantValid)
		}
	}
}
