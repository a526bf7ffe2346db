package sso

import (
	"context"
	"errors"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	ber "github.com/go-asn1-ber/asn1-ber"
	"github.com/go-ldap/ldap/v3"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/internal/lockout"
	"pier/test/kit/bubble"
)

const serviceDN = "cn=pier,dc=example,dc=org"

// controller is an LDAP server that checks passwords, and finds alice under any name. Package test/e2e/ldap confirms
// its behavior with real servers.
type controller struct {
	url string
	// passwords maps each DN to its password, and attributes holds the attributes of alice's entry.
	passwords, attributes sync.Map
	refused               atomic.Int64
	refusalDelay          time.Duration
}

func (n network) startController() *controller {
	c := &controller{}
	c.passwords.Store(serviceDN, "service")
	c.passwords.Store("uid=alice", "right")
	c.attributes.Store("uid", "alice")

	c.url = n.server(c.serve)
	return c
}

func (c *controller) serve(conn net.Conn) {
	for {
		request, err := ber.ReadPacket(conn)
		if err != nil {
			return
		}

		id, operation := request.Children[0].Value, request.Children[1]
		switch operation.Tag {
		case ldap.ApplicationBindRequest:
			code := c.bind(operation.Children[1].Data.String(), operation.Children[2].Data.String())
			sendLDAPResult(conn, id, ldap.ApplicationBindResponse, code)
		case ldap.ApplicationSearchRequest:
			sendLDAP(conn, id, ldap.ApplicationSearchResultEntry, ldapString("uid=alice"), c.entry())
			sendLDAPResult(conn, id, ldap.ApplicationSearchResultDone, ldap.LDAPResultSuccess)
		}
	}
}

// bind takes a moment, so that concurrent logins overlap.
func (c *controller) bind(dn, password string) int64 {
	time.Sleep(100 * time.Millisecond)

	if want, _ := c.passwords.Load(dn); password != want {
		c.refused.Add(1)
		time.Sleep(c.refusalDelay)
		return ldap.LDAPResultInvalidCredentials
	}
	return ldap.LDAPResultSuccess
}

func (c *controller) entry() *ber.Packet {
	attributes := ber.NewSequence("")
	for name, value := range c.attributes.Range {
		values := ber.Encode(ber.ClassUniversal, ber.TypeConstructed, ber.TagSet, nil, "")
		values.AppendChild(ldapString(value.(string)))

		attribute := ber.NewSequence("")
		attribute.AppendChild(ldapString(name.(string)))
		attribute.AppendChild(values)
		attributes.AppendChild(attribute)
	}
	return attributes
}

func settingsFor(password string, controllers ...*controller) client.Provider {
	settings := minimalLDAP()
	settings.Insecure = true
	settings.BindDN = serviceDN
	settings.BindPassword = password

	settings.URLs = nil
	for _, c := range controllers {
		settings.URLs = append(settings.URLs, c.url)
	}
	return client.Provider{Name: "corp", LDAP: &settings}
}

func (n network) providersWith(settings client.Provider) *Providers {
	p := &Providers{Dial: n.DialContext}
	p.Set([]Provider{{Provider: settings, Generation: 1}})
	return p
}

// wantLogins logs in ten times at once, under two names, and checks that each login ends with the given error.
func wantLogins(t *testing.T, p *Providers, password string, want error) {
	t.Helper()

	var logins sync.WaitGroup
	for i := range 10 {
		logins.Go(func() {
			name := []string{"alice", "alice@example.org"}[i%2]
			if _, err := p.Check(t.Context(), "", name, password); !errors.Is(err, want) {
				t.Errorf("login of %s with the password %q = %v, want %v", name, password, err, want)
			}
		})
	}
	logins.Wait()
}

func wantRefused(t *testing.T, when string, want int64, controllers ...*controller) {
	t.Helper()

	var got int64
	for _, c := range controllers {
		got += c.refused.Load()
	}
	if got != want {
		t.Errorf("%s, the directory has refused %d binds, want %d", when, got, want)
	}
}

func TestUsersRefusedPasswordIsSentOnceAMinute(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		dc := lan.startController()
		p := lan.providersWith(settingsFor("service", dc))

		wantLogins(t, p, "right", nil)
		wantLogins(t, p, "mistyped", auth.ErrWrongLogin)
		wantLogins(t, p, "right", nil)

		time.Sleep(lockout.UserPause - 5*time.Second)
		wantLogins(t, p, "mistyped", auth.ErrWrongLogin)
		wantRefused(t, "within a minute", 1, dc)

		wantLogins(t, p, "another guess", auth.ErrWrongLogin)
		wantRefused(t, "after a different password", 2, dc)

		time.Sleep(5 * time.Second)
		dc.passwords.Store("uid=alice", "mistyped")
		wantLogins(t, p, "mistyped", nil)
	})
}

func TestRefusalIsRememberedIfTheClientHangsUp(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		dc := lan.startController()
		p := lan.providersWith(settingsFor("service", dc))

		for range 5 {
			ctx, cancel := context.WithTimeout(t.Context(), 150*time.Millisecond) // ends during the user's bind
			_, _ = p.Check(ctx, "", "alice", "mistyped")
			cancel()
			time.Sleep(time.Second)
		}
		wantRefused(t, "after five impatient logins", 1, dc)
	})
}

func TestPasswordWhoseRefusalTimesOutIsNotRepeated(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		first, second := lan.startController(), lan.startController()
		first.refusalDelay = 2 * ldapServerTimeout
		p := lan.providersWith(settingsFor("service", first, second))

		for range 3 {
			if _, err := p.Check(t.Context(), "", "alice", "mistyped"); !errors.Is(err, auth.ErrNoAnswer) {
				t.Errorf("login while refusals time out = %v, want ErrNoAnswer", err)
			}
		}
		wantRefused(t, "after three logins", 1, first, second)
		wantLogins(t, p, "right", nil)
	})
}

func TestOwnRefusedPasswordIsSentEveryFiveMinutes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		first, second := lan.startController(), lan.startController()
		p := lan.providersWith(settingsFor("mistyped", first, second))

		for began := time.Now(); time.Since(began) < 2*lockout.OwnPause-time.Minute; time.Sleep(20 * time.Second) {
			wantLogins(t, p, "right", auth.ErrNoAnswer)

			if err := p.Reach(t.Context())["corp"]; err == nil || !strings.Contains(err.Error(), "won't send") {
				t.Fatalf("Reach = %v, want an error that explains the pause", err)
			}
		}
		wantRefused(t, "after nine minutes", 2, first, second)

		p.Set([]Provider{{Provider: settingsFor("service", first, second), Generation: 2}})
		wantLogins(t, p, "right", nil)
	})
}

func TestOneReplicaThatRefusesOwnPasswordStopsNoLogin(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		outdated, current := lan.startController(), lan.startController()
		p := lan.providersWith(settingsFor("service", outdated, current))

		if err := p.Reach(t.Context())["corp"]; err != nil {
			t.Fatal(err)
		}

		outdated.passwords.Store(serviceDN, "that of last year")
		wantLogins(t, p, "right", nil)
		wantRefused(t, "with one outdated replica", 1, outdated)
	})
}

func TestHungServerDoesNotHideThatAnotherWorks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		p := lan.providersWith(settingsFor("service", &controller{url: lan.server(hang)}, lan.startController()))

		for range 10 {
			if err := p.Reach(t.Context())["corp"]; err == nil || errors.Is(err, auth.ErrNoAnswer) {
				t.Fatalf("Reach = %v, want an error about one server only", err)
			}
		}
	})
}

func TestNewSettingsAreTriedWithoutAffectingLogins(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		first, second := lan.startController(), lan.startController()
		p := lan.providersWith(settingsFor("service", first, second))

		for range 3 {
			got := p.CheckSettings(t.Context(), settingsFor("mistyped", first, second))
			if !got.StoredWork || !strings.Contains(got.Failure, "Invalid Credentials") {
				t.Errorf("check of a wrong password = %+v, want a refusal while the stored settings work", got)
			}
		}
		wantRefused(t, "after three checks", 1, first, second)
		wantLogins(t, p, "right", nil)

		if got := p.CheckSettings(t.Context(), settingsFor("service", second)); got != (client.ProviderCheck{}) {
			t.Errorf("check of working settings = %+v, want no failure", got)
		}

		first.passwords.Store(serviceDN, "changed")
		second.passwords.Store(serviceDN, "changed")
		if got := p.CheckSettings(t.Context(), settingsFor("another guess", first)); got.StoredWork || got.Failure == "" {
			t.Errorf("check while nothing works = %+v, want a failure that replaces no working settings", got)
		}
	})
}

func TestExpiredAccountIsRejected(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ticks := func(at time.Time) string { return strconv.FormatInt(at.Unix()*1e7+116444736000000000, 10) }
		generalized := func(at time.Time) string { return at.UTC().Format("20060102150405Z") }
		past, future := time.Now().Add(-time.Minute), time.Now().Add(time.Hour)

		for _, test := range []struct {
			attribute, value string
			want             error
		}{
			{"accountExpires", "0", nil},
			{"accountExpires", "9223372036854775807", nil},
			{"accountExpires", ticks(future), nil},
			{"accountExpires", ticks(past), auth.ErrWrongLogin},
			{"pwdEndTime", generalized(future), nil},
			{"pwdEndTime", generalized(past), auth.ErrWrongLogin},
			{"krbPrincipalExpiration", generalized(past), auth.ErrWrongLogin},
		} {
			lan := newNetwork(t)
			dc := lan.startController()
			p := lan.providersWith(settingsFor("service", dc))

			alice, err := p.Check(t.Context(), "", "alice", "right")
			if err != nil {
				t.Fatal(err)
			}

			dc.attributes.Store(test.attribute, test.value)
			if _, err := p.Revalidate(t.Context(), alice); !errors.Is(err, test.want) {
				t.Errorf("Revalidate with %s %s = %v, want %v", test.attribute, test.value, err, test.want)
			}
		}
	})
}
