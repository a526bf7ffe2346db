package api

import (
	"fmt"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/oauth2-proxy/mockoidc"

	"pier/api/apierr"
	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// A stranger can't flood the provider through the device flow, and doesn't lock out others at the same address.
func TestDeviceLoginsBackOff(t *testing.T) {
	const (
		flood      = 50
		allowed    = 5
		startPath  = "/api/v1/login?device=true"
		devicePath = mockoidc.AuthorizationEndpoint
	)

	bubble.Test(t, func(t *testing.T) {
		f, issuer := apitest.WithOIDCUsers(t, 1, nil)
		issuer.Answer(mockoidc.DiscoveryEndpoint, fmt.Sprintf(`{"issuer":%q,"jwks_uri":%q,"token_endpoint":%q,
			"authorization_endpoint":%[4]q,"device_authorization_endpoint":%[4]q}`,
			issuer.Issuer(), issuer.JWKSEndpoint(), issuer.TokenEndpoint(), issuer.AuthorizationEndpoint()))
		issuer.Answer(devicePath, `{"device_code":"d","user_code":"ABCD","verification_uri":"https://sso.example"}`)
		issuer.Answer(mockoidc.TokenEndpoint, `{"error":"authorization_pending"}`)

		for range flood {
			f.Do("GET", startPath, nil)
		}
		if got := issuer.Asked(devicePath); got != allowed {
			t.Errorf("%d of %d starts reached the provider, want %d", got, flood, allowed)
		}

		poll := func(code string, status int) {
			t.Helper()

			form := url.Values{"grant_type": {client.DeviceGrant}, "device_code": {code}}
			if got := f.PostToken(f.Nodes[0], form); got.StatusCode != status {
				t.Fatalf("polling the code %q = %d %s, want status %d", code, got.StatusCode, got.Content, status)
			}
		}

		for range allowed {
			poll("d", http.StatusBadRequest)
		}
		for range flood {
			poll("d", http.StatusTooManyRequests)
		}

		poll("another", http.StatusBadRequest)
		f.Want(f.Do("GET", "/api/v1/login", nil), 200, "")
		f.Want(f.Do("GET", startPath, nil), 429, apierr.TooManyRequests)

		time.Sleep(time.Second)
		f.Want(f.Do("GET", startPath, nil), 200, "")
		poll("d", http.StatusBadRequest)
	})
}
