package main

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/oauth2-proxy/mockoidc"

	"pier/test/kit/oidc"
)

// offerDeviceFlow adds a device flow to a provider. Its token endpoint sends the given responses in turn.
func offerDeviceFlow(t *testing.T, provider *oidc.Server, responses ...string) {
	queue := make(chan string, len(responses))
	for _, response := range responses {
		queue <- response
	}
	close(queue)

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if _, secret, _ := r.BasicAuth(); secret == "" || r.FormValue("client_secret") != "" {
			t.Errorf("%s got the form %v, want the client secret only in the header", r.URL, r.Form)
		}

		response := `{"device_code":"d","user_code":"ABCD","verification_uri":"https://sso.example/device","interval":1}`
		if r.FormValue("device_code") == "d" {
			response = <-queue
		}
		if strings.HasPrefix(response, `{"error"`) {
			w.WriteHeader(http.StatusBadRequest)
		}
		fmt.Fprint(w, response)
	}))
	t.Cleanup(server.Close)

	provider.Answer(mockoidc.DiscoveryEndpoint, fmt.Sprintf(`{"issuer":%q,"jwks_uri":%q,"authorization_endpoint":%[3]q,
		"token_endpoint":%[3]q,"device_authorization_endpoint":%[3]q}`,
		provider.Issuer(), provider.JWKSEndpoint(), server.URL))
}

func TestSSHLoginUsesDeviceFlow(t *testing.T) {
	inOwnProcess(t, testSSHLoginUsesDeviceFlow)
}

func testSSHLoginUsesDeviceFlow(t *testing.T) {
	server, provider := startNodeWithOIDCProvider(t)
	t.Setenv("SSH_CONNECTION", "192.0.2.1 1 192.0.2.2 22")

	tokenFor := func(audience string) string {
		token := provider.Token(time.Now(), map[string]any{"aud": audience, "preferred_username": "carol"})
		return fmt.Sprintf(`{"access_token":"a","id_token":%q}`, token)
	}
	offerDeviceFlow(t, provider,
		`{"error":"access_denied","error_description":"not for `+provider.ClientSecret+`\n"}`,
		tokenFor("another-client"),
		`{"error":"authorization_pending"}`, tokenFor(provider.ClientID))

	for _, want := range []string{`access_denied: not for ***\n`, "another application", "as carol"} {
		var out bytes.Buffer
		run(t.Context(), []string{"auth", "login", server, "--oidc"}, &out, &out)
		if got := out.String(); !strings.Contains(got, "ABCD") || !strings.Contains(got, want) {
			t.Errorf("the login printed %q, want the user code and %q", got, want)
		}
	}
}

func TestSSHLoginUsesRedirectIfProviderLacksDeviceFlow(t *testing.T) {
	server, _ := startNodeWithOIDCProvider(t)
	t.Setenv("SSH_CONNECTION", "192.0.2.1 1 192.0.2.2 22")

	address, end := startLogin(t, t.Context(), "--server", server)
	visit(t, address)
	if code, said := end(); code != 0 {
		t.Errorf("the login exited with %d and printed %q, want it to fall back on a redirect", code, said)
	}
}
