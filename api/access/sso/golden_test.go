package sso

import (
	"testing"

	"pier/api/client"
	"pier/test/kit/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[client.Provider](t, "document-provider")
	golden.JSON[client.TrustRule](t, "document-trust")
}
