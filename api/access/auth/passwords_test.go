package auth

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/crypto/bcrypt"

	"pier/internal/limits"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// clock is a clock that the test controls.
type clock struct {
	mu sync.Mutex
	at time.Time
}

func (c *clock) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.at
}

func (c *clock) advance(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.at = c.at.Add(d)
}

// cheapHash hashes a password with the lowest bcrypt cost.
func cheapHash(t *testing.T, password string) []byte {
	t.Helper()
	h, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// newTestAuthenticator returns an Authenticator with a cheap dummy hash, and its fake clock.
func newTestAuthenticator(t *testing.T) (*Authenticator, *clock) {
	t.Helper()
	c := &clock{at: time.Unix(1_000_000, 0)}
	l := NewAuthenticator(c.now, nil, Hasher{})
	if cost, err := bcrypt.Cost(l.dummy); cost != bcryptCost {
		t.Errorf("bcrypt cost for an unknown name = %d, want %d (error: %v)", cost, bcryptCost, err)
	}
	l.dummy = cheapHash(t, "nobody's")
	return l, c
}

// occupyAllSlots occupies all slots of a pool until release is called.
func occupyAllSlots(t *testing.T, p *limits.Pool) (release func()) {
	t.Helper()
	var leases []*limits.Permit
	for i := range p.Size {
		lease, err := p.Acquire(t.Context(), fmt.Sprint("filler ", i), 1, nil)
		if err != nil {
			t.Fatal(err)
		}
		leases = append(leases, lease)
	}
	return func() {
		for _, lease := range leases {
			lease.Release()
		}
	}
}

func TestLoginAcceptsOnlyValidCredentials(t *testing.T) {
	l, c := newTestAuthenticator(t)
	text, secret := NewSecret()
	oldText, old := NewSecret()
	old.Expires = c.now()
	longest := strings.Repeat("x", maxPassword)

	d := NewPermissions(true, []Principal{
		{Name: "alice", Kind: KindUser, Password: cheapHash(t, "p:ss wörd\x00"), Groups: []string{"dev"}},
		{Name: "off", Kind: KindUser, Password: cheapHash(t, "right one"), Disabled: true},
		{Name: "outside", Kind: KindUser}, {Name: "long", Kind: KindUser, Password: cheapHash(t, longest)},
		{Name: "ci", Kind: KindRobot, Secrets: []Secret{old, secret}, Password: cheapHash(t, "a robot's")},
	}, nil)

	for _, x := range []struct {
		name, password string
		ok             bool
	}{
		{"alice", "p:ss wörd\x00", true}, {"alice", "p:ss wörd\x00", true}, {"alice", "p:ss wörd", false},
		{"alice", "", false},
		{"Alice", "p:ss wörd\x00", false}, {"off", "right one", false}, {"outside", "", false}, {"", "", false},
		{"ci", text, true}, {"ci", oldText, false}, {"ci", text[:len(text)-1], false}, {"alice", text, false},
		{"ci", "a robot's", false}, {"long", longest, true}, {"long", longest + "x", false}, {"long", longest[1:], false},
		{"nobody", "nobody's", false},
		{"alice", strings.Repeat("x", 10_000), false}, {strings.Repeat("x", 10_000), "x", false},
	} {
		got, err := l.Login(t.Context(), d, x.name, x.password, "192.0.2.1")
		if x.ok && (err != nil || got.Name != x.name) || !x.ok && !errors.Is(err, ErrWrongLogin) {
			t.Errorf("Login(%.20q, %.20q) = %v, %v, want success: %v (otherwise ErrWrongLogin)",
				x.name, x.password, got, err, x.ok)
		}
	}
}

// Repeated wrong passwords cause a backoff for the account and for the client's address. A login that is already cached
// still succeeds.
func TestGuessingIsSlowedDown(t *testing.T) {
	l, c := newTestAuthenticator(t)
	d := NewPermissions(true, []Principal{{Name: "alice", Kind: KindUser, Password: cheapHash(t, "right one")}, {
		Name: "bob", Kind: KindUser, Password: cheapHash(t, "bob's own"),
	}}, nil)
	login := func(name, password, source string) error {
		_, err := l.Login(t.Context(), d, name, password, source)
		return err
	}

	if err := login("alice", "right one", "192.0.2.9"); err != nil {
		t.Fatal(err)
	}

	var slowed *TooManyLoginsError
	last := time.Duration(0)
	for i := range 12 {
		err := login("alice", "guess", "192.0.2.1")
		if i < 5 && !errors.Is(err, ErrWrongLogin) {
			t.Fatalf("login with guess %d: %v, want ErrWrongLogin", i, err)
		}
		if errors.As(err, &slowed) {
			if slowed.RetryAfter < last || slowed.RetryAfter > 10*time.Second {
				t.Errorf("backoff at guess %d = %s, want between the previous %s and 10s", i, slowed.RetryAfter, last)
			}
			last = slowed.RetryAfter
			c.advance(slowed.RetryAfter)
		}
	}

	if last < time.Second {
		t.Errorf("the longest backoff = %s, want at least 1s", last)
	}

	_ = login("alice", "guess", "192.0.2.1")
	if err := login("alice", "right one", "192.0.2.9"); err != nil {
		t.Errorf("alice's cached login after guesses from another address = %v, want success", err)
	}
	if err := login("bob", "bob's own", "192.0.2.1"); err != nil {
		t.Errorf("login to another account from the guessing address = %v, want success", err)
	}

	for i := range 40 {
		_ = login("user"+string(rune('a'+i)), "guess", "192.0.2.1")
	}
	if err := login("carol", "guess", "192.0.2.1"); !errors.As(err, &slowed) {
		t.Errorf("login from an address that tries many names: %v, want a TooManyLoginsError", err)
	}
}

// The login cache must not let a correct guess skip the backoff. Otherwise an attacker could keep testing passwords
// while being rate-limited.
func TestLoginCacheKeepsBackoff(t *testing.T) {
	l, _ := newTestAuthenticator(t)
	d := NewPermissions(true, []Principal{{Name: "alice", Kind: KindUser, Password: cheapHash(t, "right one")}}, nil)
	login := func(password, source string) error {
		_, err := l.Login(t.Context(), d, "alice", password, source)
		return err
	}

	const home = "192.0.2.9"
	if err := login("right one", home); err != nil {
		t.Fatal(err)
	}

	for range 5 {
		_ = login("guess", "192.0.2.1")
	}
	var slowed *TooManyLoginsError
	if err := login("right one", "192.0.2.1"); !errors.As(err, &slowed) {
		t.Errorf("correct guess from a throttled address = %v, want a TooManyLoginsError", err)
	}

	for i := range maxMisses - 1 {
		_ = login(fmt.Sprint("guess ", i), home)
	}
	if err := login("right one", home); err != nil {
		t.Errorf("cached login after a few failures from the same address: %v, want success", err)
	}

	_ = login("guess", home)
	if err := login("right one", home); !errors.As(err, &slowed) {
		t.Errorf("cached login after many failures: %v, want a TooManyLoginsError", err)
	}
}

// A failed login leaves only a short copy of the name in memory, and nothing of the password.
func TestFailedLoginsRetainLittleMemory(t *testing.T) {
	l, _ := newTestAuthenticator(t)
	d := NewPermissions(true, nil, nil)
	came := "mallory:" + strings.Repeat("secret", 1000)
	name, password, _ := strings.Cut(came, ":")

	for _, x := range []struct{ name, source string }{
		{name, "192.0.2.1"}, {came, "2001:db8:1:2::3"}, {came + "x", "2001:db8:1:2:ffff::4"}, {name, "::ffff:192.0.2.1"},
	} {
		if _, err := l.Login(t.Context(), d, x.name, password, x.source); !errors.Is(err, ErrWrongLogin) {
			t.Fatalf("login with an unknown name = %v, want ErrWrongLogin", err)
		}
	}

	for kept := range l.accounts.seen {
		if len(kept) > maxName || kept != "" && unsafe.StringData(kept) == unsafe.StringData(came) {
			t.Errorf("the recorded name %.80q is too long or shares memory with the request, want a short copy", kept)
		}
	}
	if n := l.sources.seen["2001:db8:1:2::/64"].count; len(l.accounts.seen) != 2 || n != 2 {
		t.Errorf("recorded %d names and %d failures of the IPv6 network, want 2 of each", len(l.accounts.seen), n)
	}
}

// A failed login takes about as much bcrypt work for a disabled user or an imported hash as for an unknown name, so
// that timing doesn't reveal which accounts exist.
func TestWrongLoginsCostTheSame(t *testing.T) {
	l, _ := newTestAuthenticator(t)
	dear, err := bcrypt.GenerateFromPassword([]byte("nobody's"), bcrypt.MinCost+2)
	if err != nil {
		t.Fatal(err)
	}
	l.dummy = dear

	work := 0
	l.compare = func(hash, password []byte) error {
		cost, err := bcrypt.Cost(hash)
		work += 1 << cost
		return errors.Join(err, bcrypt.CompareHashAndPassword(hash, password))
	}

	d := NewPermissions(true, []Principal{
		{Name: "imported", Kind: KindUser, Password: cheapHash(t, "right one")},
		{Name: "off", Kind: KindUser, Password: cheapHash(t, "right one"), Disabled: true},
	}, nil)

	for _, x := range []struct {
		name, password string
		most           int
	}{
		{"nobody", "x", 1 << 6}, {"imported", "x", 1<<6 + 1<<4}, {"off", "right one", 1 << 6}, {"off", "right one", 1 << 6},
	} {
		work = 0
		if _, err := l.Login(t.Context(), d, x.name, x.password, "x"); !errors.Is(err, ErrWrongLogin) {
			t.Errorf("login as %s: %v, want ErrWrongLogin", x.name, err)
		}
		if work < 1<<6 || work > x.most {
			t.Errorf("a failed login as %s took %d bcrypt rounds, want %d to %d", x.name, work, 1<<6, x.most)
		}
	}

	if l.accounts.seen["off"].count != 2 {
		t.Error("the number of recorded login failures of the disabled user is wrong, want 2")
	}
}

// A correct password is cached for a week, and the cache has a maximum size.
func TestVerifiedLoginsAreRemembered(t *testing.T) {
	l, c := newTestAuthenticator(t)
	runs := 0
	l.compare = func(hash, password []byte) error {
		runs++
		return bcrypt.CompareHashAndPassword(hash, password)
	}

	d := NewPermissions(true, []Principal{{Name: "alice", Kind: KindUser, Password: cheapHash(t, "right one")}}, nil)
	login := func(want int) {
		t.Helper()
		if _, err := l.Login(t.Context(), d, "alice", "right one", "x"); err != nil || runs != want {
			t.Errorf("bcrypt ran %d times, want %d (login error: %v)", runs, want, err)
		}
	}

	login(1)
	for i := range maxCachedLogins - 1 {
		l.cacheLogin([sha256.Size]byte{}, strconv.Itoa(i), "a", Caller{})
	}
	c.advance(loginCacheTTL - 1)
	login(1)

	for i := range 10 {
		l.cacheLogin([sha256.Size]byte{}, strconv.Itoa(i), "b", Caller{})
	}
	if n := len(l.verified); n != maxCachedLogins {
		t.Errorf("%d logins are cached, want %d", n, maxCachedLogins)
	}

	c.advance(1)
	l.cacheLogin([sha256.Size]byte{}, "bob", "c", Caller{})
	// Only eleven logins haven't expired, and the full cache may have evicted some of those too.
	if n := len(l.verified); n > 11 {
		t.Errorf("%d logins are cached, want at most the 11 that haven't expired", n)
	}
	login(2)
}

// A cached login ends when the password changes, and after a week.
func TestCachedLoginsEndOnPasswordChangeOrExpiry(t *testing.T) {
	l, c := newTestAuthenticator(t)
	alice := Principal{Name: "alice", Kind: KindUser, Password: cheapHash(t, "right one"), Generation: 1}
	seen := l.digest(alice, "right one", "x")

	if _, err := l.Login(t.Context(), NewPermissions(true, []Principal{alice}, nil), "alice", "right one",
		"x"); err != nil {
		t.Fatal(err)
	}
	if _, ok := l.cachedLogin(seen, "alice", "x"); !ok {
		t.Fatal("alice's login isn't cached although it succeeded")
	}

	changed := alice
	changed.Password = cheapHash(t, "a new one")
	if _, err := l.Login(t.Context(), NewPermissions(true, []Principal{changed}, nil), "alice", "right one",
		"x"); !errors.Is(err, ErrWrongLogin) {
		t.Errorf("login with the old password: %v, want ErrWrongLogin", err)
	}

	c.advance(loginCacheTTL)
	if _, ok := l.cachedLogin(seen, "alice", "x"); ok {
		t.Error("the login is still cached after loginCacheTTL, want it expired")
	}
}

// A login that is in backoff after failures is refused before it enters the queue for password checks. A login that is
// cancelled while it is queued fails.
func TestQueueDoesNotBypassBackoff(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, c, _ := withFakeProvider(t, "bob:right one")
		d := NewPermissions(true, []Principal{{Name: "alice", Kind: KindUser, Password: cheapHash(t, "right one")}}, nil,
			corp())
		bob := Caller{Kind: KindUser, Name: "bob", Provider: "corp", ProviderGeneration: 5}

		occupyAllSlots(t, &l.bcryptPool)
		occupyAllSlots(t, &l.ldapPool)
		occupyAllSlots(t, &l.recheckPool)
		gone, cancel := context.WithCancel(t.Context())
		cancel()

		for _, name := range []string{"alice", "bob"} {
			if who, err := l.Login(gone, d, name, "right one", "x"); !errors.Is(err, context.Canceled) {
				t.Errorf("cancelled login of %s = %+v, %v, want context.Canceled", name, who, err)
			}
		}
		if who, err := l.Revalidate(gone, d, bob, "x"); !errors.Is(err, context.Canceled) {
			t.Errorf("cancelled Revalidate = %+v, %v, want context.Canceled", who, err)
		}

		for range 5 {
			l.accounts.recordFailure("alice", c.now())
			l.accounts.recordFailure("bob", c.now())
		}
		var slowed *TooManyLoginsError
		for _, name := range []string{"alice", "bob"} {
			if _, err := l.Login(gone, d, name, "right one", "x"); !errors.As(err, &slowed) {
				t.Errorf("login of %s after five failures = %v, want a TooManyLoginsError", name, err)
			}
		}
	})
}

// The queue for password checks has a maximum length. When it is full, a login from the address with the most queued
// logins is refused.
func TestLoginsAreBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, _ := newTestAuthenticator(t)
		occupyAllSlots(t, &l.bcryptPool)

		ctx, cancel := context.WithCancel(t.Context())
		d := NewPermissions(true, nil, nil)
		answers := make(chan error, maxQueue+2)
		var guesses atomic.Int64
		login := func(source string) {
			_, err := l.Login(ctx, d, "x", fmt.Sprint(guesses.Add(1)), source)
			answers <- err
		}

		var slowed *TooManyLoginsError
		for range maxQueue + 1 {
			go login("the flood's")
		}
		if err := <-answers; !errors.As(err, &slowed) {
			t.Errorf("login with a full queue = %v, want a TooManyLoginsError", err)
		}

		go login("another")
		if err := <-answers; !errors.As(err, &slowed) {
			t.Errorf("login displaced by one from another address = %v, want a TooManyLoginsError", err)
		}

		cancel()
		for range maxQueue {
			if err := <-answers; !errors.Is(err, context.Canceled) {
				t.Errorf("cancelled login in the queue = %v, want context.Canceled", err)
			}
		}
	})
}

// Attackers from many addresses fill the queue for bcrypt. A cached login doesn't wait in it.
func TestCachedLoginSkipsFullQueue(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, c := newTestAuthenticator(t)
		d := NewPermissions(true, []Principal{{Name: "alice", Kind: KindUser, Password: cheapHash(t, "right one")}}, nil)
		login := func(ctx context.Context, name, password, source string) error {
			_, err := l.Login(ctx, d, name, password, source)
			return err
		}

		if err := login(t.Context(), "alice", "right one", "192.0.2.9"); err != nil {
			t.Fatal(err)
		}

		c.advance(time.Hour)
		occupyAllSlots(t, &l.bcryptPool)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, maxQueue+1)
		for i := range maxQueue + 1 {
			go func() { ended <- login(ctx, "alice", fmt.Sprint("guess ", i), "198.51.100."+strconv.Itoa(i)) }()
		}

		var slowed *TooManyLoginsError
		if err := <-ended; !errors.As(err, &slowed) {
			t.Errorf("login with a full queue = %v, want a TooManyLoginsError", err)
		}
		if err := login(t.Context(), "alice", "right one", "192.0.2.9"); err != nil {
			t.Errorf("login of alice from the address of an earlier login: %v, want success", err)
		}
		if err := login(t.Context(), "alice", "right one", "203.0.113.1"); !errors.As(err, &slowed) {
			t.Errorf("login of alice from a new address: %v, want a TooManyLoginsError", err)
		}

		cancel()
		for range maxQueue {
			<-ended
		}
	})
}

// Attackers that guess an account's password, or that share its proxy, don't lock out a cached login.
func TestGuessersDontKeepOthersOut(t *testing.T) {
	l, c := newTestAuthenticator(t)
	d := NewPermissions(true, []Principal{{Name: "alice", Kind: KindUser, Password: cheapHash(t, "right one")}, {
		Name: "bob", Kind: KindUser, Password: cheapHash(t, "bob's own"),
	}}, nil)
	login := func(name, password, source string) error {
		_, err := l.Login(t.Context(), d, name, password, source)
		return err
	}

	const home, proxy = "192.0.2.9", "192.0.2.1"
	for _, source := range []string{home, proxy} {
		if err := login("alice", "right one", source); err != nil {
			t.Fatal(err)
		}
	}

	c.advance(24 * time.Hour) // within the week for which a login is cached
	for i := range 60 {
		_ = login("alice", "guess", "198.51.100."+strconv.Itoa(i))
		_ = login("user"+strconv.Itoa(i), "guess", proxy)
	}

	for _, source := range []string{home, proxy} {
		if err := login("alice", "right one", source); err != nil {
			t.Errorf("alice's cached login from %s = %v, want success", source, err)
		}
	}

	var slowed *TooManyLoginsError
	if err := login("bob", "bob's own", proxy); !errors.As(err, &slowed) {
		t.Errorf("uncached login from the attackers' proxy = %v, want a TooManyLoginsError", err)
	}

	c.advance(loginCacheTTL + time.Second)
	for i := range 60 {
		_ = login("alice", "guess", "198.51.100."+strconv.Itoa(i))
	}
	if err := login("alice", "right one", home); !errors.As(err, &slowed) {
		t.Errorf("login after the cache entry expired = %v, want a TooManyLoginsError", err)
	}
}

// The table of failed logins holds a limited number of names. Expired names are evicted first, then those with the
// fewest failures.
func TestFailuresStayBounded(t *testing.T) {
	f := newLoginBackoff(1, time.Second)
	now := time.Unix(1_000_000, 0)
	for range 3 {
		f.recordFailure("guessed at", now)
	}

	for i := range 3*maxBackoffEntries + 10 {
		f.recordFailure(strconv.Itoa(i), now)
		if len(f.seen) > maxBackoffEntries {
			t.Fatalf("the backoff table has %d entries, want at most %d", len(f.seen), maxBackoffEntries)
		}
	}
	if n := f.count("guessed at", now); n != 3 {
		t.Errorf("failure count after a flood of other names = %d, want 3", n)
	}

	later := now.Add(failureWindow + 1)
	for i := range maxBackoffEntries / 2 {
		f.recordFailure(strconv.Itoa(i), now)
	}
	for i := range maxBackoffEntries / 2 {
		f.recordFailure("new "+strconv.Itoa(i), later)
	}
	if f.count("new 0", later) != 1 || f.count("guessed at", later) != 0 {
		t.Error("the failure counts are wrong after old entries expired, want 1 for the new name and 0 for the expired one")
	}
}

// The backoff doubles up to a maximum, and starts over once the failures have expired.
func TestBackoffDoublesUpToAMaximum(t *testing.T) {
	f, now := newLoginBackoff(5, 10*time.Second), time.Unix(1_000_000, 0)

	for i, want := range []time.Duration{0, 0, 0, 0, 500, 1000, 2000, 4000, 8000, 10_000, 10_000} {
		f.recordFailure("x", now)
		if got := f.remaining("x", now); got != want*time.Millisecond {
			t.Errorf("backoff after %d failures = %s, want %d ms", i+1, got, want)
		}
	}

	for range 1000 {
		f.recordFailure("x", now)
	}
	if got := f.remaining("x", now.Add(9*time.Second)); got != time.Second {
		t.Errorf("remaining backoff 9s after a thousand failures = %s, want 1s", got)
	}
	if f.remaining("x", now.Add(10*time.Second)) != 0 || f.remaining("y", now) != 0 {
		t.Error("a backoff remains after 10s, or for a name without failures, want none in both cases")
	}

	if at := now.Add(failureWindow); f.count("x", at) == 0 || f.count("x", at.Add(1)) != 0 {
		t.Error("failures expired too early or too late, want them to count for exactly failureWindow")
	}
	if f.recordFailure("x", now.Add(failureWindow+1)); f.seen["x"].count != 1 {
		t.Error("the failure count didn't restart after the earlier failures expired, want 1")
	}
}

func TestPasswordLengthAndHashCostAreLimited(t *testing.T) {
	for n, want := range map[int]bool{
		0: false, minPassword - 1: false, minPassword: true, maxPassword: true, maxPassword + 1: false,
	} {
		hash, err := Hasher{}.Hash(strings.Repeat("x", n))
		if (err == nil) != want {
			t.Errorf("Hash of %d bytes = %v, want success: %v", n, err, want)
		}
		if cost, _ := bcrypt.Cost(hash); err == nil && cost != bcryptCost {
			t.Errorf("bcrypt cost of a new hash = %d, want %d", cost, bcryptCost)
		}
	}

	for cost, want := range map[int]bool{bcryptCost + 4: true, bcryptCost + 5: false} {
		if err := CheckHash(fmt.Appendf(nil, "$2y$%d$%s", cost, strings.Repeat("a", 53))); (err == nil) != want {
			t.Errorf("CheckHash with the cost %d = %v, want success: %v", cost, err, want)
		}
	}

	if CheckHash([]byte("{SHA}abc")) == nil {
		t.Error("CheckHash accepted a {SHA} hash, want an error")
	}
	if err := CheckHash(cheapHash(t, "x")); err != nil {
		t.Errorf("CheckHash rejected a valid bcrypt hash: %v", err)
	}
}

// When many users share an address, logins under other names must not evict the count of one user's failed logins.
func TestFailureCountSurvivesAFloodOfOtherNames(t *testing.T) {
	tier.Full(t)

	l, _ := newTestAuthenticator(t)
	d := NewPermissions(true, []Principal{{Name: "alice", Kind: KindUser, Password: cheapHash(t, "right one")}, {
		Name: "bob", Kind: KindUser, Password: cheapHash(t, "bob's own"),
	}}, nil)
	const shared = "192.0.2.1"
	login := func(name, password string) error {
		_, err := l.Login(t.Context(), d, name, password, shared)
		return err
	}

	for name, password := range map[string]string{"alice": "right one", "bob": "bob's own"} {
		if err := login(name, password); err != nil {
			t.Fatal(err)
		}
	}

	for range maxMisses {
		_ = login("alice", "guess")
	}
	for i := range 5 * maxBackoffEntries {
		_ = login(strconv.Itoa(i), "guess")
	}

	if err := login("bob", "bob's own"); err != nil {
		t.Errorf("login of bob, who has no failures = %v, want success", err)
	}
	var slowed *TooManyLoginsError
	if err := login("alice", "right one"); !errors.As(err, &slowed) {
		t.Errorf("correct guess after many wrong ones = %v, want a TooManyLoginsError", err)
	}
}

// The library can compare a password with every hash that may be imported.
func FuzzImportedHash(f *testing.F) {
	f.Add("$2y$04$" + strings.Repeat("a", 53))

	f.Fuzz(func(t *testing.T, hash string) {
		if cost, _ := bcrypt.Cost([]byte(hash)); cost != bcrypt.MinCost || CheckHash([]byte(hash)) != nil {
			return
		}

		err := bcrypt.CompareHashAndPassword([]byte(hash), []byte("a password"))
		if err != nil && !errors.Is(err, bcrypt.ErrMismatchedHashAndPassword) {
			t.Errorf("the hash %q is accepted, but unusable: %v", hash, err)
		}
	})
}
