package gossip

import (
	"testing"

	"pier/test/kit/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[Meta](t, "message-metadata")
}
