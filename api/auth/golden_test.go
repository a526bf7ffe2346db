package auth

import (
	"testing"

	"pier/test/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[claims](t, "token-claims")
}
