package transport

import (
	"testing"

	"pier/test/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[map[string]remembered](t, "file-addresses")
}
