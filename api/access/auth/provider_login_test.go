package auth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pier/test/kit/bubble"
)

// fakeProvider is a provider with names and passwords. It records its calls.
type fakeProvider struct {
	mu     sync.Mutex
	pages  map[string]string // passwords by user name
	groups []string
	as     string // the user's name at the provider, if it differs
	id     string // the user's permanent ID
	silent bool
	asked  []string
	stuck  chan struct{}
	after  error // the error after a hang; nil means ErrNoAnswer
}

func (b *fakeProvider) answer(ctx context.Context, what, provider, name string, right bool) (Caller, error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.asked = append(b.asked, what+" "+provider+" "+name)
	switch {
	case b.stuck != nil:
		stuck := b.stuck
		b.mu.Unlock()
		defer b.mu.Lock()
		select {
		case <-stuck:
			return Caller{}, cmp.Or(b.after, ErrNoAnswer)
		case <-ctx.Done():
			return Caller{}, ctx.Err()
		}
	case b.silent:
		return Caller{}, fmt.Errorf("corp: %w", ErrNoAnswer)
	case !right:
		return Caller{}, fmt.Errorf("corp: %w", ErrWrongLogin)
	}

	if b.as != "" {
		name = b.as
	}
	return Caller{
		Kind: KindUser, Name: name, Groups: b.groups, ExternalID: b.id, Provider: "corp", ProviderGeneration: 5,
	}, nil
}

func (b *fakeProvider) Check(ctx context.Context, provider, name, password string) (Caller, error) {
	return b.answer(ctx, "check", provider, name, b.pages[name] != "" && b.pages[name] == password)
}

func (b *fakeProvider) Revalidate(ctx context.Context, c Caller) (Caller, error) {
	return b.answer(ctx, "again", c.Provider, c.Name, b.pages[c.Name] != "")
}

// takeCalls returns the calls since it was last called.
func (b *fakeProvider) takeCalls() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := b.asked
	b.asked = nil
	return out
}

// corp returns a provider named corp that checks passwords.
func corp() Provider { return Provider{Name: "corp", Generation: 5, Passwords: true} }

// withFakeProvider returns an Authenticator whose provider knows the given NAME:PASSWORD pairs.
func withFakeProvider(t *testing.T, pages ...string) (*Authenticator, *clock, *fakeProvider) {
	t.Helper()
	l, c := newTestAuthenticator(t)
	b := &fakeProvider{pages: map[string]string{}, groups: []string{"dev"}}
	for _, p := range pages {
		name, password, _ := strings.Cut(p, ":")
		b.pages[name] = password
	}
	l.external = b
	return l, c, b
}

// Login asks the provider that is responsible for the user name, if there is one, and returns the matching account.
func TestLoginSelectsProvider(t *testing.T) {
	l, _, b := withFakeProvider(t, "alice:right one", "bob:right one", "local:right one", "off:right one", "ci:right one",
		"single:right one", "carol:right one")
	d := NewPermissions(true, []Principal{
		{Name: "local", Kind: KindUser, Password: cheapHash(t, "its own")}, {Name: "ci", Kind: KindRobot},
		{Name: "Carol", Kind: KindUser, Password: cheapHash(t, "its own")},
		{Name: "bob", Kind: KindUser, Provider: "corp", Groups: []string{"ops"}, Generation: 9},
		{Name: "off", Kind: KindUser, Provider: "corp", Disabled: true},
		{Name: "single", Kind: KindUser, Provider: "oidc", Password: cheapHash(t, "right one")},
		{Name: "lost", Kind: KindUser, Provider: "gone"},
	}, nil, corp(), Provider{Name: "oidc", Generation: 6})

	for _, x := range []struct {
		name, password, asked string
		want                  Caller
	}{
		{"alice", "right one", "check  alice",
			Caller{Name: "alice", Groups: []string{"dev"}, Provider: "corp", ProviderGeneration: 5}},
		// This login is served from the cache.
		{"Alice", "right one", "", Caller{Name: "alice", Groups: []string{"dev"}, Provider: "corp", ProviderGeneration: 5}},
		{"bob", "right one", "check corp bob",
			Caller{Name: "bob", Groups: []string{"dev", "ops"}, Generation: 9, Provider: "corp", ProviderGeneration: 5}},
		{"bob", "wrong", "check corp bob", Caller{}}, {"nobody", "right one", "check  nobody", Caller{}},
		{"alice", "", "check  alice", Caller{}},
		{"local", "right one", "", Caller{}}, {"local", "its own", "", Caller{Name: "local"}},
		{"LOCAL", "right one", "", Caller{}},
		{"Carol", "right one", "", Caller{}}, {"Carol", "its own", "", Caller{Name: "Carol"}},
		{"off", "right one", "", Caller{}}, {"Off", "right one", "", Caller{}}, {"ci", "right one", "", Caller{}},
		{"single", "right one", "", Caller{}}, {"lost", "right one", "", Caller{}}, {"al ice", "x", "", Caller{}},
		{"*)(uid=*", "x", "", Caller{}},
		{strings.Repeat("a", 65), "x", "", Caller{}}, {"anonymous", "x", "", Caller{}},
	} {
		b.takeCalls()
		c, err := l.Login(t.Context(), d, x.name, x.password, "192.0.2.1")
		if got := strings.Join(b.takeCalls(), ","); got != x.asked {
			t.Errorf("provider calls for the login of %s = %q, want %q", x.name, got, x.asked)
		}

		if x.want.Name == "" && !errors.Is(err, ErrWrongLogin) {
			t.Errorf("login as %s with %q: %+v, %v, want ErrWrongLogin", x.name, x.password, c, err)
		}

		x.want.Kind = c.Kind
		if fmt.Sprint(c) != fmt.Sprint(x.want) {
			t.Errorf("caller after the login of %s: %+v, want %+v", x.name, c, x.want)
		}
	}

	// Without a provider that checks passwords, no provider is asked.
	for _, d := range []*Permissions{
		NewPermissions(true, nil, nil), NewPermissions(true, nil, nil, Provider{Name: "oidc"}),
	} {
		if _, err := l.Login(t.Context(), d, "alice", "right one", "x"); !errors.Is(err, ErrWrongLogin) ||
			b.takeCalls() != nil {
			t.Errorf("login without a password provider = %v, want ErrWrongLogin and no provider call", err)
		}
	}
}

// A login fails if the provider returns a reserved name, or the name of a user that is local, disabled or of another
// provider.
func TestProviderCantClaimOtherNames(t *testing.T) {
	l, _, b := withFakeProvider(t, "al:right one")
	d := NewPermissions(true, []Principal{
		{Name: "local", Kind: KindUser}, {Name: "off", Kind: KindUser, Provider: "corp", Disabled: true},
		{Name: "bob", Kind: KindUser, Provider: "other"},
	}, nil, corp(), Provider{Name: "other", Generation: 1, Passwords: true})
	for _, as := range []string{"local", "off", "bob", "anonymous", "group:x"} {
		b.as = as
		if c, err := l.Login(t.Context(), d, "al", "right one", "x"+as); !errors.Is(err, ErrWrongLogin) {
			t.Errorf("login for which the provider returns the name %s = %+v, %v, want ErrWrongLogin", as, c, err)
		}
	}

	// Test the empty user name with FromProvider directly, because the fake provider can't return one.
	for name, want := range map[string]bool{"": false, "al": true} {
		user := Caller{Name: name, Provider: "corp", ProviderGeneration: corp().Generation}
		if _, got := d.FromProvider(user, l.now()); got != want {
			t.Errorf("FromProvider accepts the name %q = %t, want %t", name, got, want)
		}
	}
}

// A successful login is cached for a minute, unless the provider changes or the user is disabled.
func TestExternalLoginsAreCached(t *testing.T) {
	l, c, b := withFakeProvider(t, "alice:right one")
	login := func(d *Permissions) error {
		_, err := l.Login(t.Context(), d, "alice", "right one", "x")
		return err
	}

	d := NewPermissions(true, nil, nil, corp())
	if err := errors.Join(login(d), login(d)); err != nil || len(b.takeCalls()) != 1 {
		t.Fatalf("two identical logins = %v, want success with a single provider call", err)
	}

	b.silent = true
	if err := login(d); err != nil {
		t.Errorf("a cached login while the provider doesn't answer: %v, want success", err)
	}

	changed := corp()
	changed.Generation++
	if err := login(NewPermissions(true, nil, nil, changed)); !errors.Is(err, ErrNoAnswer) {
		t.Errorf("login after the provider has changed: %v, want ErrNoAnswer", err)
	}

	if err := login(NewPermissions(true, []Principal{{Name: "alice", Kind: KindUser, Provider: "corp", Disabled: true}},
		nil, corp())); !errors.Is(err, ErrWrongLogin) {
		t.Errorf("cached login of a disabled user = %v, want ErrWrongLogin", err)
	}

	c.advance(providerCacheTTL)
	if err := login(d); !errors.Is(err, ErrNoAnswer) {
		t.Errorf("login after the cache entry expired = %v, want ErrNoAnswer", err)
	}
}

// When an OpenID provider takes the name of an LDAP directory, passwords cached for the directory become invalid.
func TestCachedPasswordsAreRejectedAfterProviderTypeChanges(t *testing.T) {
	l, _, _ := withFakeProvider(t, "bob:right one")
	bob := Principal{Name: "bob", Kind: KindUser, Provider: "corp", Generation: 9}
	login := func(p Provider) error {
		_, err := l.Login(t.Context(), NewPermissions(true, []Principal{bob}, nil, p), "bob", "right one", "x")
		return err
	}
	if err := login(corp()); err != nil {
		t.Fatal(err)
	}
	if err := login(Provider{Name: "corp", Generation: 6}); !errors.Is(err, ErrWrongLogin) {
		t.Errorf("login after the provider stopped checking passwords = %v, want ErrWrongLogin", err)
	}
}

// Passwords that a provider rejects count toward the rate limit. Logins that fail because the provider is down don't.
func TestWrongProviderPasswordsAreRateLimited(t *testing.T) {
	l, _, b := withFakeProvider(t, "alice:right one")
	d := NewPermissions(true, nil, nil, corp())
	login := func(name, password string) error {
		_, err := l.Login(t.Context(), d, name, password, "192.0.2.1")
		return err
	}

	b.silent = true
	for range 10 {
		if err := login("alice", "guess"); !errors.Is(err, ErrNoAnswer) {
			t.Fatalf("login while the provider is down = %v, want ErrNoAnswer", err)
		}
	}

	b.silent = false
	b.takeCalls()
	var slowed *TooManyLoginsError
	// Failures count for the same account regardless of the case of its name.
	for i := range 5 {
		name := []string{"alice", "Alice", "ALICE", "aLICE", "alicE"}[i]
		if err := login(name, fmt.Sprint("guess", i)); !errors.Is(err, ErrWrongLogin) {
			t.Fatalf("login with a wrong password = %v, want ErrWrongLogin", err)
		}
	}
	if err := login("alice", "right one"); !errors.As(err, &slowed) || len(b.takeCalls()) != 5 {
		t.Errorf("login after five failures: %v, want a TooManyLoginsError and five provider calls in total", err)
	}

	for i := range 20 {
		_ = login(fmt.Sprint("user", i), "guess")
	}
	if err := login("another", "guess"); !errors.As(err, &slowed) {
		t.Errorf("login from an address that tries many names: %v, want a TooManyLoginsError", err)
	}
}

func TestRepeatedProviderPasswordDelaysNoOtherLogin(t *testing.T) {
	l, clock, provider := withFakeProvider(t, "alice:right one")
	d := NewPermissions(true, nil, nil, corp())

	// A name that doesn't exist must behave alike, or the backoff would reveal which names do.
	for _, name := range []string{"nobody", "alice"} {
		for range 2 * sourceFailures {
			if _, err := l.Login(t.Context(), d, name, "mistyped", "192.0.2.1"); !errors.Is(err, ErrWrongLogin) {
				t.Fatalf("repeated wrong password of %s = %v, want ErrWrongLogin", name, err)
			}
			clock.advance(repetitionInterval / 4)
		}
	}

	if calls := len(provider.takeCalls()); calls != sourceFailures {
		t.Errorf("%d repetitions caused %d requests to the provider, want one for every four", 4*sourceFailures, calls)
	}

	if _, err := l.Login(t.Context(), d, "alice", "right one", "192.0.2.1"); err != nil {
		t.Errorf("the right password after a push with a wrong one = %v, want success", err)
	}
}

// After a successful login, failures from other addresses don't delay logins from the same address. Many failures from
// that address do.
func TestProviderLoginFromKnownAddressSkipsBackoff(t *testing.T) {
	l, c, b := withFakeProvider(t, "alice:right one")
	d := NewPermissions(true, nil, nil, corp())
	login := func(password, source string) error {
		_, err := l.Login(t.Context(), d, "alice", password, source)
		return err

	}
	const home = "192.0.2.9"
	if err := login("right one", home); err != nil {
		t.Fatal(err)
	}

	c.advance(providerCacheTTL)
	for i := range 5 {
		_ = login(fmt.Sprint("guess", i), "192.0.2.1")
	}
	var slowed *TooManyLoginsError
	if err := login("right one", "192.0.2.1"); !errors.As(err, &slowed) {
		t.Errorf("login from the attacker's address = %v, want a TooManyLoginsError", err)
	}

	if err := login("right one", home); err != nil {
		t.Errorf("login of alice from her usual address: %v, want success", err)
	}

	for i := range maxMisses {
		_ = login(fmt.Sprint("guess", i), home)
	}
	b.takeCalls()
	if err := login("right one", home); !errors.As(err, &slowed) || b.takeCalls() != nil {
		t.Errorf("login after many failures from the usual address = %v, want a TooManyLoginsError and no provider call", err)
	}
}

// While password guesses fill the LDAP queue, users are still served if they have a token or have logged in from the
// same address before.
func TestKnownUsersDontWaitForGuesses(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, c, b := withFakeProvider(t, "alice:right one")
		d := NewPermissions(true, nil, nil, corp())
		alice, err := l.Login(t.Context(), d, "alice", "right one", "home")
		if err != nil {
			t.Fatal(err)
		}

		c.advance(providerCacheTTL)
		b.takeCalls()
		occupyAllSlots(t, &l.ldapPool)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()

		if _, err := l.Revalidate(ctx, d, alice, "elsewhere"); err != nil {
			t.Errorf("Revalidate while the LDAP pool is full = %v, want success", err)
		}
		if _, err := l.Login(ctx, d, "alice", "right one", "home"); err != nil {
			t.Errorf("login from a known address while the LDAP pool is full = %v, want success", err)
		}

		if n := len(b.takeCalls()); n != 2 {
			t.Errorf("the provider was asked %d times, want 2", n)
		}
	})
}

// Simultaneous guesses don't get around the limit for failures.
func TestConcurrentGuessesAreRateLimited(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, _, b := withFakeProvider(t, "alice:right one")
		b.stuck, b.after = make(chan struct{}), ErrWrongLogin
		d := NewPermissions(true, nil, nil, corp())

		const many = maxProviderRequests + maxQueue + 1
		answers := make(chan error, many)
		for i := range many {
			go func() {
				_, err := l.Login(t.Context(), d, "alice", fmt.Sprint("guess ", i), fmt.Sprint("192.0.2.", i))
				answers <- err
			}()
		}

		var slowed *TooManyLoginsError
		// Once one login has been refused, all the other logins are running or queued.
		if err := <-answers; !errors.As(err, &slowed) {
			t.Errorf("login with a full queue = %v, want a TooManyLoginsError", err)
		}

		close(b.stuck)
		for range many - 1 {
			<-answers
		}
		if n := len(b.takeCalls()); n > 2*maxProviderRequests {
			t.Errorf("%d guesses reached the provider, want at most %d", n, 2*maxProviderRequests)
		}
	})
}

// A provider that hangs delays a bounded number of its own users and no others.
func TestHangingProviderDelaysOnlyItsOwnUsers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, _, b := withFakeProvider(t, "alice:right one")
		b.stuck = make(chan struct{})
		d := NewPermissions(true, []Principal{{Name: "local", Kind: KindUser, Password: cheapHash(t, "its own")}}, nil,
			corp())

		const many = maxProviderRequests + maxQueue + 10
		answers := make(chan error, many)
		for i := range many {
			go func() {
				_, err := l.Login(t.Context(), d, fmt.Sprint("user", i), "its own", fmt.Sprint("192.0.2.", i))
				answers <- err
			}()
		}

		var slowed *TooManyLoginsError
		for range 10 {
			if err := <-answers; !errors.As(err, &slowed) {
				t.Errorf("login with a full queue = %v, want a TooManyLoginsError", err)
			}
		}

		if _, err := l.Login(t.Context(), d, "local", "its own", "192.0.2.1"); err != nil {
			t.Errorf("local user's login while the provider hangs = %v, want success", err)
		}

		close(b.stuck)
		for range many - 10 {
			if err := <-answers; !errors.Is(err, ErrNoAnswer) {
				t.Errorf("login that waited for the hanging provider = %v, want ErrNoAnswer", err)
			}
		}
		if len(b.takeCalls()) != many-10 {
			t.Error("the number of provider calls differs from the number of waiting logins, want one call for each")
		}
	})
}

func TestRevalidateConfirmsExternalUsersWithTheirProvider(t *testing.T) {
	l, c, b := withFakeProvider(t, "alice:right one", "bob:right one")
	record := Principal{Name: "bob", Kind: KindUser, Provider: "corp", Groups: []string{"ops", "dev"}, Generation: 9}
	d := NewPermissions(true, []Principal{record, {Name: "local", Kind: KindUser, Generation: 3}}, nil, corp())
	end := c.now().Add(time.Hour)

	alice := Caller{
		Kind: KindUser, Name: "alice", Groups: []string{"old"}, Provider: "corp", ProviderGeneration: 5, Until: end,
	}
	got, err := l.Revalidate(t.Context(), d, alice, "x")
	if err != nil || !slices.Equal(got.Groups, []string{"dev"}) || !got.Until.Equal(end) {
		t.Errorf("Revalidate of alice: %+v, %v, want the group dev and the same expiry time", got, err)
	}

	bob := Caller{Kind: KindUser, Name: "bob", Generation: 9, Provider: "corp", ProviderGeneration: 5}
	if got, err := l.Revalidate(t.Context(), d, bob, "x"); err != nil ||
		!slices.Equal(got.Groups, []string{"dev", "ops"}) || got.Generation != 9 {
		t.Errorf("Revalidate of bob: %+v, %v, want the groups dev and ops, and generation 9", got, err)
	}

	b.takeCalls()
	if _, err := l.Revalidate(t.Context(), d, Caller{Kind: KindUser, Name: "local", Generation: 3}, "x"); err != nil ||
		b.takeCalls() != nil {
		t.Errorf("Revalidate of a local user: %v, want success and no provider call", err)
	}

	for _, b.as = range []string{"bob", "carol"} {
		if got, err := l.Revalidate(t.Context(), d, alice, "x"); !errors.Is(err, ErrWrongLogin) {
			t.Errorf("Revalidate of alice when the provider returned %s: %+v, %v, want ErrWrongLogin", b.as, got, err)
		}
	}
	if got, err := l.Revalidate(t.Context(), d, alice, "x"); !errors.Is(err, ErrWrongLogin) {
		t.Errorf("Revalidate of alice when the provider still returns another user: %+v, %v, want ErrWrongLogin", got, err)
	}

	b.as, b.silent = "", true
	if _, err := l.Revalidate(t.Context(), d, alice, "x"); !errors.Is(err, ErrNoAnswer) {
		t.Errorf("Revalidate while the provider is down = %v, want ErrNoAnswer", err)
	}

	b.silent, b.pages = false, nil
	if _, err := l.Revalidate(t.Context(), d, alice, "x"); !errors.Is(err, ErrWrongLogin) {
		t.Errorf("Revalidate of a user whom the provider has removed = %v, want ErrWrongLogin", err)
	}
}

// Logins that need no answer from a directory don't wait behind those of a directory that hangs.
func TestOpenIDLoginsDontWaitForAHangingLDAPServer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, _, b := withFakeProvider(t)
		d := NewPermissions(true, nil, nil, corp(), Provider{Name: "sso", Generation: 6})

		occupyAllSlots(t, &l.ldapPool)
		occupyAllSlots(t, &l.recheckPool)
		ctx, cancel := context.WithCancel(t.Context())
		cancel() // With a cancelled context, a login that had to queue would fail at once.

		c := Caller{Kind: KindUser, Name: "alice", Groups: []string{
			"g",
		}, Provider: "sso", ProviderGeneration: 6, Until: time.Now().Add(time.Hour)}
		if got, err := l.Revalidate(ctx, d, c, "x"); err != nil || got.Name != "alice" || len(got.Groups) != 1 ||
			!got.Until.Equal(c.Until) || b.takeCalls() != nil {
			t.Errorf("Revalidate of an OpenID user = %+v, %v, want alice unchanged and no provider call", got, err)
		}

		c.ProviderGeneration = 5
		if got, err := l.Revalidate(ctx, d, c, "x"); !errors.Is(err, ErrWrongLogin) {
			t.Errorf("Revalidate after a change of the provider: %+v, %v, want ErrWrongLogin", got, err)
		}

		soon, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := l.LoginExternal(soon, "x", func() (Caller, error) { return c, nil }); err != nil {
			t.Errorf("LoginExternal while the LDAP pools are full = %v, want success", err)
		}
	})
}

// Renew trusts what a token says about a provider's user, unless the stored accounts or providers contradict it.
func TestExternalUsersAreRenewed(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	k := keys(t, 1)
	alice := Caller{Kind: KindUser, Name: "alice", Groups: []string{"ops", "dev"}, Provider: "corp", ProviderGeneration: 5}
	token, err := k.Issue(UseAccess, alice, nil, now, time.Minute)
	if err != nil {
		t.Fatal(err)
	}

	c, err := k.Verify(UseAccess, token.Text, now)
	if err != nil || c.Provider != "corp" || c.ProviderGeneration != 5 || !slices.Equal(c.Groups, alice.Groups) {
		t.Fatalf("Verify = %+v, %v, want the provider corp at generation 5, and alice's groups", c, err)
	}

	record := Principal{Name: "alice", Kind: KindUser, Provider: "corp", Groups: []string{"more"}, Generation: 9}
	for what, x := range map[string]struct {
		c         Caller
		record    Principal
		providers []Provider
		ok        bool
	}{
		"unknown here":             {c, Principal{Name: "x"}, []Provider{corp()}, true},
		"the provider is gone":     {c, Principal{Name: "x"}, nil, false},
		"the provider has changed": {c, Principal{Name: "x"}, []Provider{{Name: "corp", Generation: 6}}, false},
		"a record since":           {c, record, []Provider{corp()}, false},
		"a local user":             {c, Principal{Name: "alice", Kind: KindUser}, []Provider{corp()}, false},
		"a robot": {c, Principal{Name: "alice", Kind: KindRobot, Provider: "corp"}, []Provider{corp()},
			false},
		"of a provider never": {withProvider(c, "none"), Principal{Name: "x"}, []Provider{corp()}, false},
		"of a trust rule": {withProvider(c, "rule:ci"), Principal{Name: "x"}, []Provider{corp(), Rule("ci", "ci", 0)},
			false},
		"of a local user before": {Caller{Kind: KindUser, Name: "alice", Generation: 9}, record, []Provider{corp()}, false},
		"with the record":        {withGeneration(c, 9), record, []Provider{corp()}, true},
		"without the record":     {withGeneration(c, 9), Principal{Name: "x"}, []Provider{corp()}, false},
		"as no kind": {func() Caller { c := c; c.Kind = ""; return c }(), Principal{Name: "x"},
			[]Provider{corp()}, false},
	} {
		d := NewPermissions(true, []Principal{x.record}, nil, x.providers...)
		got, ok := d.Renew(x.c, now)
		if ok != x.ok || ok && (got.Kind != KindUser || !slices.Contains(got.Groups, "dev") ||
			slices.Contains(got.Groups, "more") != (x.c.Generation == 9)) {
			t.Errorf("case %q: Renew = %+v, %v, want %v, and on success the groups of the token and the record",
				what, got, ok, x.ok)
		}
	}

	d := NewPermissions(true, nil, []Grant{allow("group:dev", Push, "team/**"), allow("group:sre", Pull, "**")}, corp())
	if _, ok := d.Decide(c, Push, "team/app"); ok {
		t.Error("Decide allowed a push with a token without scopes, want it denied")
	}

	c.Scope = nil
	if g, ok := d.Decide(c, Push, "team/app"); !ok || g.Subject != "group:dev" {
		t.Errorf("the grant that Decide found for the push = %v, want the push allowed through group:dev", g)
	}

	if got := d.Granted([]string{"ops", "dev"}); !slices.Equal(got, []string{"dev"}) {
		t.Errorf("the groups with grants are %v, want [dev]", got)
	}
	if got := d.SortByGrants([]string{"ops", "sre", "zoo", "dev", "all"}); !slices.Equal(got,
		[]string{"dev", "sre", "all", "ops", "zoo"}) {
		t.Errorf("the sorted groups are %v, want [dev sre all ops zoo]", got)
	}
}

func withProvider(c Caller, provider string) Caller {
	c.Provider, c.ProviderGeneration = provider, 0
	return c
}

func withGeneration(c Caller, generation uint64) Caller {
	c.Generation = generation
	return c
}

func TestTokensStayShort(t *testing.T) {
	for _, x := range []struct{ groups, size, want int }{{maxTokenGroups, 1, maxTokenGroups}, {
		maxTokenGroups + 1, 1, maxTokenGroups,
	}, {16, maxTokenGroupBytes / 16, 16}, {17, maxTokenGroupBytes/16 - 1, 16}, {16, maxTokenGroupBytes/16 + 1, 15}} {
		if got := boundGroups(slices.Repeat([]string{strings.Repeat("g", x.size)}, x.groups)); len(got) != x.want {
			t.Errorf("%d groups of %d bytes: %d are kept, want %d", x.groups, x.size, len(got), x.want)
		}
	}

	var many []string
	for i := range 5000 {
		many = append(many, fmt.Sprintf("a-rather-long-name-of-a-group-%04d", i))
	}

	now := time.Unix(1_000_000, 0)
	k := keys(t, 1)
	token, err := k.Issue(UseRefresh, Caller{Kind: KindUser, Name: "alice", Groups: many, Provider: "corp"}, nil, now,
		time.Minute)
	if err != nil || len(token.Text) > maxCachedTokenSize {
		t.Errorf("a token for 5000 groups has %d bytes (error: %v), want at most %d",
			len(token.Text), err, maxCachedTokenSize)
	}

	c, err := k.Verify(UseRefresh, token.Text, now)
	if err != nil || len(c.Groups) == 0 || c.Groups[0] != many[0] || len(c.Groups) > maxTokenGroups {
		t.Errorf("the token has %d groups (error: %v), want the first ones, and at most %d",
			len(c.Groups), err, maxTokenGroups)
	}
}

// An attacker sends wrong passwords under a crafted, invalid user name. These failures must not rate-limit OpenID
// logins from a different address.
func TestCraftedUserNameCantRateLimitAnotherAddress(t *testing.T) {
	l, _ := newTestAuthenticator(t)
	const office = "192.0.2.9"
	for range accountFailures {
		_, _ = l.Login(t.Context(), NewPermissions(true, nil, nil), "\x00"+office, "guess", "192.0.2.1")
	}
	if _, err := l.LoginExternal(t.Context(), office, func() (Caller, error) { return Caller{}, nil }); err != nil {
		t.Errorf("OpenID login from an address without failures = %v, want success", err)
	}
}

// HasAccount also reports users that exist only in the LDAP directory, so that guesses at their passwords count as
// failed logins.
func TestHasAccountAsksTheDirectory(t *testing.T) {
	l, _, _ := withFakeProvider(t)
	find := func(_ context.Context, name string) (Caller, error) {
		if name != "alice" {
			return Caller{}, ErrWrongLogin
		}
		return Caller{Name: name}, nil
	}
	d := NewPermissions(true, []Principal{{Name: "off", Kind: KindUser, Disabled: true}}, nil, corp())
	for name, want := range map[string]bool{"alice": true, "Alice": true, "off": true, "hub-user": false, "a b": false} {
		if got, err := l.HasAccount(t.Context(), d, name, "192.0.2.1", find); got != want || err != nil {
			t.Errorf("HasAccount(%q) = %v, %v, want %v", name, got, err, want)
		}
	}
}

func TestBoundAccountAcceptsOnlyItsUserAndOutlastsAnEdit(t *testing.T) {
	edited := Provider{Name: "corp", Generation: 6, LoginsSince: 5}

	for _, test := range []struct {
		name, boundTo string
		generation    uint64
		want          bool
	}{
		{"an unbound account", "", 6, true},
		{"the user's own account", "id", 6, true},
		{"an account that is bound to someone else", "another id", 6, false},
		{"a login from before a harmless edit", "id", 5, true},
		{"such a login to an unbound account", "", 5, false},
		{"a login from before a revoking edit", "id", 4, false},
	} {
		account := Principal{Name: "alice", Kind: KindUser, Provider: "corp", ExternalID: test.boundTo}
		user := Caller{Name: "alice", Provider: "corp", ProviderGeneration: test.generation, ExternalID: "id"}

		perms := NewPermissions(true, []Principal{account}, nil, edited)
		if _, got := perms.FromProvider(user, time.Now()); got != test.want {
			t.Errorf("%s: FromProvider = %t, want %t", test.name, got, test.want)
		}
	}
}

// The edit leaves the user's tokens valid, but the provider may now refuse the password.
func TestPasswordIsCheckedAgainAfterAHarmlessEdit(t *testing.T) {
	l, _, b := withFakeProvider(t, "alice:right one")
	b.id = "id"

	edited := Provider{Name: "corp", Generation: 6, LoginsSince: 5, Passwords: true}
	alice := Principal{Name: "alice", Kind: KindUser, Provider: "corp", ExternalID: "id"}

	for _, provider := range []Provider{corp(), edited} {
		_, err := l.Login(t.Context(), NewPermissions(true, []Principal{alice}, nil, provider), "alice", "right one", "x")
		if calls := b.takeCalls(); err != nil || len(calls) != 1 {
			t.Errorf("the login with %+v = %v after the calls %q, want success after one call", provider, err, calls)
		}
	}
}
