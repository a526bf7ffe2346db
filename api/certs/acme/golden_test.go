package acme

import (
	"testing"

	"pier/test/kit/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[account](t, "document-acme.account")
	golden.JSON[record](t, "document-acme.certificate")
}
