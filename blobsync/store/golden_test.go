package store

import (
	"testing"

	"pier/test/kit/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[storedChecksums](t, "file-checksums")
	golden.JSON[hashState](t, "file-hash-state")
	golden.JSON[ScrubProgress](t, "file-scrub-progress")
}
