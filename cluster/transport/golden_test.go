package transport

import (
	"testing"

	"pier/test/kit/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[map[string]remembered](t, "file-addresses")
}
