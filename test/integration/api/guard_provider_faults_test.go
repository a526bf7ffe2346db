package api

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oauth2-proxy/mockoidc"

	"pier/api/apierr"
	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestRejectedTokensAreAProblemOnlyIfTheirIssuerIsToBlame(t *testing.T) {
	for name, test := range map[string]struct {
		claim       string
		offset      time.Duration
		withoutKeys bool
		want        string
	}{
		"expired token":   {claim: "exp", offset: -time.Hour},
		"wrong clock":     {claim: "nbf", offset: time.Hour, want: "check the clocks"},
		"unpublished key": {claim: "nbf", withoutKeys: true, want: "no key of"},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			f, issuer := withAccounts(t)
			if test.withoutKeys {
				oldKeys, err := issuer.Keypair.JWKS()
				if err != nil {
					t.Fatal(err)
				}

				issuer.Answer(mockoidc.JWKSEndpoint, string(oldKeys))
				issuer.Rotate()
			}

			for range 3 {
				time.Sleep(time.Minute)

				claims := map[string]any{test.claim: time.Now().Add(test.offset).Unix()}
				f.Want(logInAs(f, issuer, "1", "jane", claims), 401, apierr.Unauthorized)
			}

			findings := apitest.Decode[[]client.Finding](f, f.Do("GET", "/api/v1/doctor", nil, f.As("root")))
			isReported := slices.ContainsFunc(findings, func(f client.Finding) bool {
				return f.IsFailingWork() && !f.Critical && strings.Contains(f.Message, test.want)
			})
			if isReported != (test.want != "") {
				t.Errorf("the doctor finds %+v, want failing work only with %q", findings, test.want)
			}
		})
	}
}
