package access

import (
	"testing"

	"pier/test/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[relayedCaller](t, "message-relayed-caller")
}
