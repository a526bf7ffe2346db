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

func (c *clock) pass(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.at = c.at.Add(d)
}

func cheapHash(t *testing.T, password string) []byte {
	t.Helper()
	h, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func logins(t *testing.T) (*Authenticator, *clock) {
	t.Helper()
	c := &clock{at: time.Unix(1_000_000, 0)}
	l := NewAuthenticator(c.now, nil)
	if cost, err := bcrypt.Cost(l.dummy); cost != bcryptCost {
		t.Errorf("an unknown name costs %d, not %d: %v", cost, bcryptCost, err)
	}
	l.dummy = cheapHash(t, "nobody's")
	return l, c
}

// fill takes all places of a pool until release is called.
func fill(t *testing.T, p *limits.Pool) (release func()) {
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

func TestLogin(t *testing.T) {
	l, c := logins(t)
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
			t.Errorf("%.20q with %.20q: %v, %v", x.name, x.password, got, err)
		}
	}
}

// Failed logins delay an account and an address, but not a cached login.
func TestGuessingIsSlowedDown(t *testing.T) {
	l, c := logins(t)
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
			t.Fatalf("guess %d: %v", i, err)
		}
		if errors.As(err, &slowed) {
			if slowed.RetryAfter < last || slowed.RetryAfter > 10*time.Second {
				t.Errorf("guess %d waits %s after %s", i, slowed.RetryAfter, last)
			}
			last = slowed.RetryAfter
			c.pass(slowed.RetryAfter)
		}
	}

	if last < time.Second {
		t.Errorf("the pauses grow to %s only", last)
	}

	_ = login("alice", "guess", "192.0.2.1")
	if err := login("alice", "right one", "192.0.2.9"); err != nil {
		t.Errorf("a cached login is locked out: %v", err)
	}
	if err := login("bob", "bob's own", "192.0.2.1"); err != nil {
		t.Errorf("another account from that address: %v", err)
	}

	for i := range 40 {
		_ = login("user"+string(rune('a'+i)), "guess", "192.0.2.1")
	}
	if err := login("carol", "guess", "192.0.2.1"); !errors.As(err, &slowed) {
		t.Errorf("an address that tries many names: %v", err)
	}
}

// The cache must not let a correct guess skip the wait: an attacker would recognize the password by it.
func TestLoginCacheKeepsBackoff(t *testing.T) {
	l, _ := logins(t)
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
		t.Errorf("a correct guess from an address that has to wait: %v", err)
	}

	for i := range maxMisses - 1 {
		_ = login(fmt.Sprint("guess ", i), home)
	}
	if err := login("right one", home); err != nil {
		t.Errorf("after a few failures from the same address: %v", err)
	}

	_ = login("guess", home)
	if err := login("right one", home); !errors.As(err, &slowed) {
		t.Errorf("after many failures: %v", err)
	}
}

// A failed login leaves only a short copy of the name in memory, and nothing of the password.
func TestWrongLoginsLeaveLittle(t *testing.T) {
	l, _ := logins(t)
	d := NewPermissions(true, nil, nil)
	came := "mallory:" + strings.Repeat("secret", 1000)
	name, password, _ := strings.Cut(came, ":")

	for _, x := range []struct{ name, source string }{
		{name, "192.0.2.1"}, {came, "2001:db8:1:2::3"}, {came + "x", "2001:db8:1:2:ffff::4"}, {name, "::ffff:192.0.2.1"},
	} {
		if _, err := l.Login(t.Context(), d, x.name, password, x.source); !errors.Is(err, ErrWrongLogin) {
			t.Fatal(err)
		}
	}

	for kept := range l.accounts.seen {
		if len(kept) > maxName || kept != "" && unsafe.StringData(kept) == unsafe.StringData(came) {
			t.Errorf("%.80q is too long, or keeps the request in memory", kept)
		}
	}
	if n := l.sources.seen["2001:db8:1:2::/64"].count; len(l.accounts.seen) != 2 || n != 2 {
		t.Errorf("%d names, and %d failures of the IPv6 network", len(l.accounts.seen), n)
	}
}

// A disabled user and an imported hash take as long as an unknown name.
func TestWrongLoginsCostTheSame(t *testing.T) {
	l, _ := logins(t)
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
			t.Errorf("%s: %v", x.name, err)
		}
		if work < 1<<6 || work > x.most {
			t.Errorf("%s costs %d, an unknown name %d", x.name, work, 1<<6)
		}
	}

	if l.accounts.seen["off"].count != 2 {
		t.Error("failures of a disabled user aren't counted")
	}
}

// A correct password is cached for a week, and the cache has a maximum size.
func TestVerifiedLoginsAreRemembered(t *testing.T) {
	l, c := logins(t)
	runs := 0
	l.compare = func(hash, password []byte) error {
		runs++
		return bcrypt.CompareHashAndPassword(hash, password)
	}

	d := NewPermissions(true, []Principal{{Name: "alice", Kind: KindUser, Password: cheapHash(t, "right one")}}, nil)
	login := func(want int) {
		t.Helper()
		if _, err := l.Login(t.Context(), d, "alice", "right one", "x"); err != nil || runs != want {
			t.Errorf("%d bcrypts, want %d: %v", runs, want, err)
		}
	}

	login(1)
	for i := range maxCachedLogins - 1 {
		l.cacheLogin([sha256.Size]byte{}, strconv.Itoa(i), "a", Caller{})
	}
	c.pass(loginCacheTTL - 1)
	login(1)

	for i := range 10 {
		l.cacheLogin([sha256.Size]byte{}, strconv.Itoa(i), "b", Caller{})
	}
	if n := len(l.verified); n != maxCachedLogins {
		t.Errorf("%d logins are cached", n)
	}

	c.pass(1)
	l.cacheLogin([sha256.Size]byte{}, "bob", "c", Caller{})
	if n := len(l.verified); n > 11 { // a full cache may also have dropped some of the eleven
		t.Errorf("%d logins are cached; only 11 haven't expired", n)
	}
	login(2)
}

// A cached login ends when the password changes, and after a week.
func TestVerifiedLoginsAreForgotten(t *testing.T) {
	l, c := logins(t)
	alice := Principal{Name: "alice", Kind: KindUser, Password: cheapHash(t, "right one"), Generation: 1}
	seen := l.digest(alice, "right one", "x")

	if _, err := l.Login(t.Context(), NewPermissions(true, []Principal{alice}, nil), "alice", "right one",
		"x"); err != nil {
		t.Fatal(err)
	}
	if _, ok := l.cachedLogin(seen, "alice", "x"); !ok {
		t.Fatal("the login isn't cached")
	}

	changed := alice
	changed.Password = cheapHash(t, "a new one")
	if _, err := l.Login(t.Context(), NewPermissions(true, []Principal{changed}, nil), "alice", "right one",
		"x"); !errors.Is(err, ErrWrongLogin) {
		t.Errorf("the old password: %v", err)
	}

	c.pass(loginCacheTTL)
	if _, ok := l.cachedLogin(seen, "alice", "x"); ok {
		t.Error("the cached login doesn't expire")
	}
}

// A login that has to wait after failures is refused before it enters the queue. A login that is cancelled in the queue
// fails.
func TestQueueDoesNotBypassBackoff(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, c, _ := withFakeProvider(t, "bob:right one")
		d := NewPermissions(true, []Principal{{Name: "alice", Kind: KindUser, Password: cheapHash(t, "right one")}}, nil,
			corp())
		bob := Caller{Kind: KindUser, Name: "bob", Provider: "corp", ProviderGeneration: 5}

		fill(t, &l.bcryptPool)
		fill(t, &l.ldapPool)
		fill(t, &l.recheckPool)
		gone, cancel := context.WithCancel(t.Context())
		cancel()

		for _, name := range []string{"alice", "bob"} {
			if who, err := l.Login(gone, d, name, "right one", "x"); !errors.Is(err, context.Canceled) {
				t.Errorf("%s cancelled the login: %+v, %v", name, who, err)
			}
		}
		if who, err := l.Revalidate(gone, d, bob, "x"); !errors.Is(err, context.Canceled) {
			t.Errorf("bob's token, after a cancelled request: %+v, %v", who, err)
		}

		for range 5 {
			l.accounts.recordFailure("alice", c.now())
			l.accounts.recordFailure("bob", c.now())
		}
		var slowed *TooManyLoginsError
		for _, name := range []string{"alice", "bob"} {
			if _, err := l.Login(gone, d, name, "right one", "x"); !errors.As(err, &slowed) {
				t.Errorf("%s entered the queue in spite of the failures: %v", name, err)
			}
		}
	})
}

// A few logins may wait while others are checked. When the queue is full, the address with the most waiting logins
// loses one.
func TestLoginsAreBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, _ := logins(t)
		fill(t, &l.bcryptPool)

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
			t.Errorf("one too many: %v", err)
		}

		go login("another")
		if err := <-answers; !errors.As(err, &slowed) {
			t.Errorf("one too many of the flood: %v", err)
		}

		cancel()
		for range maxQueue {
			if err := <-answers; !errors.Is(err, context.Canceled) {
				t.Errorf("one that waits: %v", err)
			}
		}
	})
}

// Attackers from many addresses fill the queue for bcrypt. A cached login doesn't wait in it.
func TestCachedLoginSkipsFullQueue(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, c := logins(t)
		d := NewPermissions(true, []Principal{{Name: "alice", Kind: KindUser, Password: cheapHash(t, "right one")}}, nil)
		login := func(ctx context.Context, name, password, source string) error {
			_, err := l.Login(ctx, d, name, password, source)
			return err
		}

		if err := login(t.Context(), "alice", "right one", "192.0.2.9"); err != nil {
			t.Fatal(err)
		}

		c.pass(time.Hour)
		fill(t, &l.bcryptPool)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, maxQueue+1)
		for i := range maxQueue + 1 {
			go func() { ended <- login(ctx, "alice", fmt.Sprint("guess ", i), "198.51.100."+strconv.Itoa(i)) }()
		}

		var slowed *TooManyLoginsError
		if err := <-ended; !errors.As(err, &slowed) {
			t.Errorf("one too many: %v", err)
		}
		if err := login(t.Context(), "alice", "right one", "192.0.2.9"); err != nil {
			t.Errorf("alice from the address of an earlier login: %v", err)
		}
		if err := login(t.Context(), "alice", "right one", "203.0.113.1"); !errors.As(err, &slowed) {
			t.Errorf("alice from a new address: %v", err)
		}

		cancel()
		for range maxQueue {
			<-ended
		}
	})
}

// Attackers that guess an account's password, or that share its proxy, don't lock out a cached login.
func TestGuessersDontKeepOthersOut(t *testing.T) {
	l, c := logins(t)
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

	c.pass(24 * time.Hour) // within the week for which a login is cached
	for i := range 60 {
		_ = login("alice", "guess", "198.51.100."+strconv.Itoa(i))
		_ = login("user"+strconv.Itoa(i), "guess", proxy)
	}

	for _, source := range []string{home, proxy} {
		if err := login("alice", "right one", source); err != nil {
			t.Errorf("alice at %s: %v", source, err)
		}
	}

	var slowed *TooManyLoginsError
	if err := login("bob", "bob's own", proxy); !errors.As(err, &slowed) {
		t.Errorf("a login from there that isn't cached: %v", err)
	}

	c.pass(loginCacheTTL + time.Second)
	for i := range 60 {
		_ = login("alice", "guess", "198.51.100."+strconv.Itoa(i))
	}
	if err := login("alice", "right one", home); !errors.As(err, &slowed) {
		t.Errorf("after a week: %v", err)
	}
}

// The number of recorded names is limited. Expired names are removed first, then those with the fewest failures.
func TestFailuresStayBounded(t *testing.T) {
	f := newLoginBackoff(1, time.Second)
	now := time.Unix(1_000_000, 0)
	for range 3 {
		f.recordFailure("guessed at", now)
	}

	for i := range 3*maxBackoffEntries + 10 {
		f.recordFailure(strconv.Itoa(i), now)
		if len(f.seen) > maxBackoffEntries {
			t.Fatalf("%d are kept", len(f.seen))
		}
	}
	if n := f.count("guessed at", now); n != 3 {
		t.Errorf("%d of 3 failures are known", n)
	}

	later := now.Add(failureWindow + 1)
	for i := range maxBackoffEntries / 2 {
		f.recordFailure(strconv.Itoa(i), now)
	}
	for i := range maxBackoffEntries / 2 {
		f.recordFailure("new "+strconv.Itoa(i), later)
	}
	if f.count("new 0", later) != 1 || f.count("guessed at", later) != 0 {
		t.Error("a new failure is forgotten, or an expired one is kept")
	}
}

// Pauses double up to a maximum, and start again after the failures are forgotten.
func TestPauses(t *testing.T) {
	f, now := newLoginBackoff(5, 10*time.Second), time.Unix(1_000_000, 0)

	for i, want := range []time.Duration{0, 0, 0, 0, 500, 1000, 2000, 4000, 8000, 10_000, 10_000} {
		f.recordFailure("x", now)
		if got := f.remaining("x", now); got != want*time.Millisecond {
			t.Errorf("after %d: %s, want %d ms", i+1, got, want)
		}
	}

	for range 1000 {
		f.recordFailure("x", now)
	}
	if got := f.remaining("x", now.Add(9*time.Second)); got != time.Second {
		t.Errorf("9 s after a thousand failures the pause is %s", got)
	}
	if f.remaining("x", now.Add(10*time.Second)) != 0 || f.remaining("y", now) != 0 {
		t.Error("an expired pause continues, or a new name has to wait")
	}

	if at := now.Add(failureWindow); f.count("x", at) == 0 || f.count("x", at.Add(1)) != 0 {
		t.Error("failures are forgotten too early or too late")
	}
	if f.recordFailure("x", now.Add(failureWindow+1)); f.seen["x"].count != 1 {
		t.Error("forgotten failures still count")
	}
}

func TestHashes(t *testing.T) {
	for n, want := range map[int]bool{
		0: false, minPassword - 1: false, minPassword: true, maxPassword: true, maxPassword + 1: false,
	} {
		hash, err := HashPassword(strings.Repeat("x", n))
		if (err == nil) != want {
			t.Errorf("a password of %d bytes: %v", n, err)
		}
		if cost, _ := bcrypt.Cost(hash); err == nil && cost != bcryptCost {
			t.Errorf("a hash of cost %d", cost)
		}
	}

	for cost, want := range map[int]bool{bcryptCost + 4: true, bcryptCost + 5: false} {
		if err := CheckHash(fmt.Appendf(nil, "$2y$%d$%s", cost, strings.Repeat("a", 53))); (err == nil) != want {
			t.Errorf("a hash of cost %d: %v", cost, err)
		}
	}

	if CheckHash([]byte("{SHA}abc")) == nil {
		t.Error("a hash that can't be used is accepted")
	}
	if err := CheckHash(cheapHash(t, "x")); err != nil {
		t.Error(err)
	}
}

// The failures of a name from a shared address aren't forgotten because of other users' logins there.
func TestMissesAreNotForgotten(t *testing.T) {
	l, _ := logins(t)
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
		t.Errorf("a login of bob, without failures before: %v", err)
	}
	var slowed *TooManyLoginsError
	if err := login("alice", "right one"); !errors.As(err, &slowed) {
		t.Errorf("a correct guess after many wrong ones is accepted: %v", err)
	}
}
