package main

import (
	"testing"

	"pier/test/kit/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[logins](t, "file-logins")
}
