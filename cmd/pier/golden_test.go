package main

import (
	"testing"

	"pier/test/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[logins](t, "file-logins")
}
