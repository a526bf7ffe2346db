package httpguard

import (
	"testing"

	"pier/test/kit/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[relayedCaller](t, "message-relayed-caller")
}
