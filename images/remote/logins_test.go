package remote_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/images/remote"
	"pier/internal/lockout"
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
		time.Sleep(lockout.OwnPause)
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

// countWrongPasswords returns a fault that refuses every password after a delay, as Harbor does. If isPingOpen is set,
// /v2/ needs no login.
func countWrongPasswords(count *atomic.Int64, challenge string, isPingOpen bool) upstream.Fault {
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if _, _, hasPassword := r.BasicAuth(); hasPassword {
			count.Add(1)
			time.Sleep(1500 * time.Millisecond)
		}

		if isPingOpen && r.URL.Path == "/v2/" {
			return
		}

		header := strings.ReplaceAll(challenge, "HOST", r.Host)
		upstream.Status(http.StatusUnauthorized, "WWW-Authenticate", header)(w, r, next)
	}
}

func TestWrongPasswordIsSentInOneRoundEveryFiveMinutes(t *testing.T) {
	for _, challenge := range []string{"Basic", `Bearer realm="http://HOST/token"`} {
		for _, isPingOpen := range []bool{false, true} {
			bubble.Run(t, fmt.Sprint(challenge[:5], isPingOpen), func(t *testing.T) {
				f := start(t, withPassword)

				var sent atomic.Int64
				f.hub.Fail(countWrongPasswords(&sent, challenge, isPingOpen))

				// Background requests observe no backoff.
				ctx := remote.InBackground(t.Context())
				for began := time.Now(); time.Since(began) < 2*lockout.OwnPause-time.Minute; time.Sleep(15 * time.Second) {
					var pulls sync.WaitGroup
					for i := range 10 {
						pulls.Go(func() {
							_, err := f.StatManifest(ctx, fmt.Sprint("app", i), "1")
							wantFailure(t, err, "won't send that password again")
						})
					}
					pulls.Wait()
					_ = f.Ping(ctx)
				}

				if got := sent.Load(); got < 2 || got > 4 {
					t.Errorf("the registry got %d wrong passwords in nine minutes, want two rounds of one or two", got)
				}
			})
		}
	}
}

func TestChangedPasswordIsNotSentByEachRunningPull(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := start(t, withPassword)
		f.hub.Fail(requirePassword("secret", http.StatusUnauthorized))
		f.wantImage(t)

		var sent atomic.Int64
		f.hub.Fail(countWrongPasswords(&sent, "Basic", true))

		var pulls sync.WaitGroup
		for i := range 10 {
			pulls.Go(func() { _, _ = f.StatManifest(t.Context(), fmt.Sprint("app", i), "1") })
		}
		pulls.Wait()

		if got := sent.Load(); got > 2 {
			t.Errorf("the registry got %d wrong passwords, want one and its confirmation", got)
		}
	})
}

func TestMistypedRepositoryDoesNotPauseAPasswordThatHasWorked(t *testing.T) {
	for name, ping := range map[string]int{"open": http.StatusOK, "refused": http.StatusUnauthorized} {
		bubble.Run(t, name, func(t *testing.T) {
			f := start(t, withPassword)
			f.hub.Fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				switch {
				case r.URL.Path == "/v2/":
					upstream.Status(ping, "WWW-Authenticate", "Basic")(w, r, next)
				case strings.Contains(r.URL.Path, "typo"):
					requirePassword("another", http.StatusUnauthorized)(w, r, next)
				default:
					requirePassword("secret", http.StatusUnauthorized)(w, r, next)
				}
			})

			if _, err := f.GetManifest(t.Context(), "app", "1"); err != nil {
				t.Fatal(err)
			}

			for range 3 {
				_, err := f.StatManifest(t.Context(), "typo", "1")
				wantFailure(t, err, "401")
			}
			f.wantImage(t)
		})
	}
}
