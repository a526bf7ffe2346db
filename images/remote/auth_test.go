package remote_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"pier/images/remote"
	"pier/test/kit/bubble"
	"pier/test/kit/upstream"
)

// requireToken returns a fault that makes the registry issue and accept a single token, for team/app only. Requests
// with other tokens get the given status and an unusable authentication challenge.
func requireToken(token string, status int) upstream.Fault {
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		challenge := func(status int, path string) {
			upstream.Status(status, "WWW-Authenticate", `Bearer realm="http://`+r.Host+path+`"`)(w, r, next)
		}

		switch sent := r.Header.Get("Authorization"); {
		case r.URL.Path == "/token" && r.FormValue("scope") != "repository:team/app:pull":
			w.WriteHeader(http.StatusForbidden)
		case r.URL.Path == "/token":
			_, _ = fmt.Fprintf(w, `{"token":%q,"expires_in":300}`, token)
		case sent == "":
			challenge(http.StatusUnauthorized, "/token")
		case sent != "Bearer "+token:
			challenge(status, "/wrong-realm")
		default:
			next.ServeHTTP(w, r)
		}
	}
}

func TestRefusedTokenIsReplaced(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := start(t)
		for _, status := range []int{200, 400, 401, 403, 404, 500} {
			f.hub.Fail(requireToken(fmt.Sprint(status), status))
			f.wantImage(t)
			time.Sleep(time.Minute)
		}

		if err := f.Ping(t.Context()); err != nil {
			t.Errorf("Ping when no token is issued for /v2/ = %v, want success", err)
		}
	})
}

func TestTokenIsUsedUntilItExpires(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := start(t)
		f.hub.Fail(requireToken("token", http.StatusUnauthorized))

		for _, want := range []int{1, 1, 2} {
			f.wantImage(t)
			if got := f.hub.Count("/token"); got != want {
				t.Errorf("%d tokens were issued, want %d", got, want)
			}
			time.Sleep(150 * time.Second)
		}
	})
}

// writeHelper creates a credential helper for a host from a shell script, and returns it with the script's path.
func writeHelper(t *testing.T, host, script string) (remote.Helpers, string) {
	program := filepath.Join(t.TempDir(), "helper")

	// A child of a parallel test would inherit the open file, and executing it would then fail with "text file busy".
	syscall.ForkLock.RLock()
	err := os.WriteFile(program, []byte("#!/bin/sh\n"+script), 0o700)
	syscall.ForkLock.RUnlock()
	if err != nil {
		t.Fatal(err)
	}

	helpers, err := remote.ParseHelpers([]string{host + "=" + program})
	if err != nil {
		t.Fatal(err)
	}
	return helpers, program
}

// countingHelper returns the password x in its first run, xx in its second, and so on.
const countingHelper = `printf x >>"$0.runs"; printf '{"Username":"AWS","Secret":"%s"}' "$(cat "$0.runs")"`

// requirePassword returns a fault that requires basic authentication, and responds to wrong passwords with status.
func requirePassword(password string, status int) upstream.Fault {
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		switch _, sent, _ := r.BasicAuth(); sent {
		case password:
			next.ServeHTTP(w, r)
		case "":
			upstream.Status(http.StatusUnauthorized, "WWW-Authenticate", "Basic")(w, r, next)
		default:
			w.WriteHeader(status)
		}
	}
}

func TestHelperRunsAgainAfterARefusalOrTenMinutes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var program string
		f := start(t, func(cfg *remote.Config) {
			cfg.Helpers, program = writeHelper(t, strings.TrimPrefix(cfg.URL, "http://"), countingHelper)
		})

		for i, status := range []int{401, 401, 403} {
			f.hub.Fail(requirePassword(strings.Repeat("x", i+1), status))
			f.wantImage(t)
			time.Sleep(5 * time.Minute)
			f.wantImage(t)
		}

		time.Sleep(5 * time.Minute)
		f.hub.Fail(requirePassword("xxxx", http.StatusInternalServerError))
		f.wantImage(t)

		f.hub.Fail(upstream.Only(requirePassword("other", http.StatusForbidden), "/bad"))
		f.requestManifests(t, 30)
		if runs, err := os.ReadFile(program + ".runs"); err != nil || len(runs) > 10 {
			t.Errorf("after 30 refused repositories, the credential helper has run %d times (%v), want at most 10",
				len(runs), err)
		}
	})
}

func TestHelperIsChosenByURL(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := start(t, func(cfg *remote.Config) { cfg.Helpers, _ = writeHelper(t, cfg.Name.Host(), countingHelper) })
		f.hub.Fail(requirePassword("x", http.StatusUnauthorized))
		wantFailure(t, f.Ping(t.Context()), "401")
	})
}

func TestFailingCredentialHelperCountsAsAnOutage(t *testing.T) {
	for script, reason := range map[string]string{"echo secret; exit 3": "exit status 3", "echo secret": "JSON"} {
		bubble.Run(t, reason, func(t *testing.T) {
			f := start(t, func(cfg *remote.Config) {
				cfg.Helpers, _ = writeHelper(t, strings.TrimPrefix(cfg.URL, "http://"), script)
			})
			f.hub.Fail(requirePassword("x", http.StatusUnauthorized))

			_, err := f.GetManifest(t.Context(), "app", "1")
			wantFailure(t, err, reason)
			if !remote.IsOutage(err) || strings.Contains(err.Error(), "secret") {
				t.Errorf("the failing credential helper caused the error %v, want an outage error without the helper's output", err)
			}
		})
	}
}

func TestHungHelperIsKilled(t *testing.T) {
	helpers, _ := writeHelper(t, "hub.example", "exec sleep 3600")
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()

	if helpers.For("https://hub.example").Check(ctx) == nil {
		t.Error("checking a credential helper that hangs succeeded, want an error")
	}
}

func TestParseHelpersRejectsInvalidSettings(t *testing.T) {
	for _, settings := range []string{"gcr.io", "=a", "https://gcr.io=a", "*.gcr.io=a", "gcr.io=a GCR.io:443=b"} {
		if _, err := remote.ParseHelpers(strings.Fields(settings)); err == nil {
			t.Errorf("ParseHelpers(%q) succeeded, want an error", settings)
		}
	}
}
