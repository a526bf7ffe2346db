package remote_test

import (
	"net/http"
	"testing"
	"time"

	"pier/images/remote"
	"pier/test/kit/bubble"
	"pier/test/kit/upstream"
)

func withPassword(cfg *remote.Config) {
	cfg.User = "robot"
	cfg.Password = "secret"
}

// refuseLogins is like requireToken, but its token service responds with 401 for the scopes that isRefused selects.
func refuseLogins(isRefused func(scope string) bool) upstream.Fault {
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.URL.Path == "/token" && isRefused(r.FormValue("scope")) {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		requireToken("token", http.StatusUnauthorized)(w, r, next)
	}
}

func TestRefusedLoginIsNotRepeated(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := start(t, withPassword)
		f.wantImage(t)

		f.hub.Fail(refuseLogins(func(string) bool { return true }))
		for _, repo := range []string{"app", "app", "other"} {
			_, err := f.StatManifest(t.Context(), repo, "1")
			wantFailure(t, err, "401")
		}
		if logins := f.hub.Count("/token"); logins != 2 {
			t.Errorf("got %d logins, want one for the repository and one for /v2/", logins)
		}

		f.hub.Fail(requireToken("token", http.StatusUnauthorized))
		time.Sleep(remote.DefaultBackoff)
		f.wantImage(t)
	})
}

func TestLoginRefusedForOneRepositoryStopsNoOther(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := start(t, withPassword)
		f.hub.Fail(refuseLogins(func(scope string) bool { return scope == "repository:team/typo:pull" }))

		_, err := f.StatManifest(t.Context(), "typo", "1")
		wantFailure(t, err, "401")
		f.wantImage(t)
	})
}
