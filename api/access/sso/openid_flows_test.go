package sso

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"

	"pier/api/client"
	"pier/test/kit/bubble"
)

// strictIssuer accepts its client's secret in only one place, as Glewlwyd and Authelia do, although its discovery
// document offers both.
type strictIssuer struct {
	url, accepts string

	mu sync.Mutex
	// seen has an entry such as "/token header" for each request that carried the secret.
	seen []string
}

func (n network) startStrictIssuer(accepts string) *strictIssuer {
	listener := n.listen()
	issuer := &strictIssuer{url: "http://" + listener.Addr().String(), accepts: accepts}

	keys := n.startIssuer(nil).JWKSEndpoint()
	mux := http.NewServeMux()
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string]any{
			"issuer":                                issuer.url,
			"jwks_uri":                              keys,
			"authorization_endpoint":                issuer.url + "/authorize",
			"token_endpoint":                        issuer.url + "/token",
			"device_authorization_endpoint":         issuer.url + "/device",
			"token_endpoint_auth_methods_supported": []string{"client_secret_basic", "client_secret_post"},
		})
	})
	mux.Handle("/", issuer)

	server := &http.Server{Handler: mux}
	go func() { _ = server.Serve(listener) }()
	n.t.Cleanup(func() { _ = server.Close() })

	return issuer
}

func (s *strictIssuer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	place := ""
	if _, secret, _ := r.BasicAuth(); secret == "secret" {
		place += "header"
	}
	if r.PostFormValue("client_secret") == "secret" {
		place += "form"
	}

	s.mu.Lock()
	s.seen = append(s.seen, r.URL.Path+" "+place)
	s.mu.Unlock()

	w.Header().Set("Content-Type", "application/json")
	switch {
	case place != s.accepts:
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprint(w, `{"error":"unauthorized_client"}`)
	case r.URL.Path == "/device":
		fmt.Fprint(w, `{"device_code":"pending","user_code":"1234","verification_uri":"https://login.example"}`)
	case r.PostFormValue("device_code") == "pending":
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprint(w, `{"error":"authorization_pending"}`)
	default:
		fmt.Fprint(w, `{"access_token":"access","id_token":"id"}`)
	}
}

func TestBothFlowsWorkWithEitherWayOfSendingTheSecret(t *testing.T) {
	for accepts, want := range map[string][]string{
		"header": {"/device header", "/token header", "/token header", "/token header"},
		"form":   {"/device header", "/device form", "/token header", "/token form", "/token form", "/token form"},
	} {
		bubble.Run(t, accepts, func(t *testing.T) {
			lan := newNetwork(t)
			issuer := lan.startStrictIssuer(accepts)
			issuers := lan.newIssuers()

			settings := &client.OIDC{Issuer: issuer.url, Insecure: true, ClientID: "pier", ClientSecret: "secret"}
			provider := Provider{Name: "corp", OIDC: settings}

			device, err := issuers.StartDevice(t.Context(), provider)
			if err != nil {
				t.Fatalf("StartDevice = %v, want success", err)
			}

			_, err = issuers.Redeem(t.Context(), provider, Code{Device: device.Code})
			if refusal, ok := errors.AsType[*RefusedError](err); !ok || refusal.Code != "authorization_pending" {
				t.Errorf("the first poll = %v, want authorization_pending", err)
			}

			for _, code := range []Code{{Device: "confirmed"}, {Code: "from the browser"}} {
				if tokens, err := issuers.Redeem(t.Context(), provider, code); err != nil || tokens.ID != "id" {
					t.Errorf("Redeem(%+v) = %+v, %v, want the ID token", code, tokens, err)
				}
			}

			if !slices.Equal(issuer.seen, want) {
				t.Errorf("the issuer got the secret in %q, want %q", issuer.seen, want)
			}
		})
	}
}
