package httpguard

import (
	"testing"

	"pier/test/kit/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[relayedCaller](t, "message-relayed-caller")
	golden.JSON[Renewal](t, "document-renewal")
}
