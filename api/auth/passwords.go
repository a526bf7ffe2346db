package auth

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/bcrypt"

	"pier/internal/limits"
)

// ErrWrongLogin means that the name or the password is wrong. It doesn't say which.
var ErrWrongLogin = errors.New("unknown user or wrong password")

// TooManyLoginsError means that the account or address must pause after failed logins, or that too many logins are
// waiting.
type TooManyLoginsError struct{ RetryAfter time.Duration }

func (e *TooManyLoginsError) Error() string {
	return fmt.Sprintf("too many logins; try again in %s", max(e.RetryAfter.Round(time.Second), time.Second))
}

const (
	// bcryptCost makes a check take about 50 ms on current machines.
	bcryptCost  = 10
	maxPassword = 72 // bytes that bcrypt uses
	minPassword = 8

	// loginCacheTTL is how long a correct password is cached. providerCacheTTL is how long a provider's confirmation of a
	// password is cached.
	loginCacheTTL    = 7 * 24 * time.Hour
	providerCacheTTL = time.Minute
	maxCachedLogins  = 10_000
	maxMisses        = 20 // failures of an account from a source after which the cache isn't used

	maxQueue  = 256 // waiting logins per kind of check
	queueWait = 30 * time.Second

	// dummyHash is compared if there is no hash, so that an unknown name takes as long as a wrong password. It is the
	// hash of a random password that was discarded.
	dummyHash = "$2a$10$2Vrmz.E0DCHJMuP3eluscOFbCJMwROTbZ/TmhSXd1Xxl8MftjZaaC"
)

// HashPassword hashes a user's password. It rejects passwords that are too short to be safe or longer than bcrypt
// supports.
func HashPassword(password string) ([]byte, error) {
	if len(password) < minPassword || len(password) > maxPassword {
		return nil, fmt.Errorf(
			"a password must have %d to %d bytes; this one has %d", minPassword, maxPassword, len(password))
	}
	return bcrypt.GenerateFromPassword([]byte(password), bcryptCost)
}

// CheckHash accepts a bcrypt hash from another tool, such as htpasswd -B.
func CheckHash(hash []byte) error {
	cost, err := bcrypt.Cost(hash)
	if err != nil {
		return errors.New("not a bcrypt hash (htpasswd makes them with -B)")
	}
	if cost > bcryptCost+4 {
		return fmt.Errorf("a bcrypt hash of cost %d would make each login take seconds; %d is the limit", cost, bcryptCost+4)
	}
	return nil
}

const secretPrefix = "pier_"

// IsSecret reports whether text has the form of the secrets that NewSecret returns.
func IsSecret(text string) bool {
	random, ok := strings.CutPrefix(text, secretPrefix)
	return ok && len(random) >= 52 && random == strings.ToUpper(random) // unlike the name of an account
}

// NewSecret returns a new secret for a robot or a personal token, and the record of it that the state stores.
func NewSecret() (text string, kept Secret) {
	text = secretPrefix + rand.Text() + rand.Text()
	sum := sha256.Sum256([]byte(text))
	return text, Secret{ID: rand.Text()[:8], Hash: sum[:]}
}

// Authenticator checks passwords at a bounded cost. It limits concurrent checks, caches correct passwords for a week,
// and imposes growing pauses on accounts and addresses with failed logins. It is safe for concurrent use.
type Authenticator struct {
	now      func() time.Time
	key      []byte // random for each process
	dummy    []byte
	compare  func(hash, password []byte) error
	external ExternalUsers

	bcryptPool  limits.Pool // bcrypt comparisons
	ldapPool    limits.Pool // LDAP requests
	recheckPool limits.Pool // LDAP requests for users with a token or a cached login; guesses can't fill this pool
	oidcPool    limits.Pool // logins without a password

	mu       sync.Mutex
	verified map[loginKey]verified
	shared   map[string]*sharedLogin // by account
	accounts *loginBackoff
	sources  *loginBackoff
}

// loginKey identifies the logins to an account from a source.
type loginKey struct{ account, from string }

// verified is a cached login. who is the provider's user, if a provider confirmed it.
type verified struct {
	digest [sha256.Size]byte
	at     time.Time
	caller Caller
	misses failure // kept here, because failures of other names could displace them from a loginBackoff
}

// NewAuthenticator returns an Authenticator. external checks the passwords of identity providers' users.
func NewAuthenticator(now func() time.Time, external ExternalUsers) *Authenticator {
	return &Authenticator{
		now: now, key: []byte(rand.Text()), dummy: []byte(dummyHash), compare: bcrypt.CompareHashAndPassword,
		external:   external,
		bcryptPool: checkPool(), ldapPool: loginPool(maxProviderRequests), recheckPool: loginPool(maxProviderRequests), oidcPool: loginPool(maxProviderRequests),
		verified: make(map[loginKey]verified), shared: make(map[string]*sharedLogin),
		accounts: newLoginBackoff(accountFailures, maxAccountBackoff),
		sources:  newLoginBackoff(sourceFailures, maxSourceBackoff),
	}
}

func loginPool(size int) limits.Pool {
	return limits.Pool{Size: int64(size), Queue: maxQueue, Wait: queueWait}
}

// checkPool is for checks that take much processor time. It leaves half of the processors to other requests.
func checkPool() limits.Pool { return loginPool(limits.HalfOfCores()) }

// loginLocal checks a login against the cluster's own users and robots.
func (l *Authenticator) loginLocal(ctx context.Context, d *Permissions, name, password, source string) (Caller, error) {
	c, active := d.Active(name, l.now())
	var p Principal
	if active { // a disabled account must look like an unknown one
		p, _ = d.Find(name)
	}
	if s, ok := l.secretOf(p, password); ok {
		c.Until = s.Expires
		return c, nil
	}
	if err := d.expiredSecret(name, password, l.now()); err != nil {
		return Caller{}, err
	}
	account, from := accountKey(name), limits.SourceKey(source)
	seen := l.digest(p, password, from)
	known := func() bool { // a provider's confirmation doesn't count for the cluster's own users
		v, ok := l.cachedLogin(seen, account, from)
		return ok && v.caller.Provider == ""
	}
	if known() {
		return c, nil
	}
	_, err := l.share(ctx, p, account, password, from, loginCacheTTL, func() (Caller, error) {
		return l.attempt(ctx, &l.bcryptPool, account, from, seen, func() (Caller, error) {
			if known() {
				return c, nil // a concurrent request with the same login was checked meanwhile
			}
			err := l.checkHash(p, password)
			if err == nil {
				l.cacheLogin(seen, account, from, Caller{})
			}
			return c, err
		})
	})
	if err != nil {
		return Caller{}, err
	}
	l.cacheLogin(seen, account, from, Caller{}) // so that guessers can't lock this address out
	return c, nil
}

// accountKey returns the key under which failures of a name are counted. It copies the name, because the original
// string also holds the password. Invalid names share one key.
func accountKey(name string) string {
	if CheckName(name) != nil {
		return ""
	}
	return strings.Clone(name)
}

// attempt runs check when the pool has a free slot, unless the account or the source must pause. A cached login skips
// the pause, so that an attacker's failures don't lock out the user.
func (l *Authenticator) attempt(
	ctx context.Context, in *limits.Pool, account, from string, seen [sha256.Size]byte, check func() (Caller, error),
) (c Caller, err error) {
	defer func() {
		if err != nil {
			c = Caller{}
			l.recordMiss(account, from)
		}
	}()
	_, known := l.cachedLogin(seen, account, from)
	if err := l.checkBackoff(account, from, false); err != nil && !known {
		return c, err
	}
	lease, err := acquireSlot(ctx, in, from)
	if err != nil {
		return c, err
	}
	defer lease.Release()
	if err := l.checkBackoff(account, from, !known); err != nil && !known {
		return c, err // earlier logins in the queue failed
	}
	c, err = check()
	switch {
	case err == nil:
		l.mu.Lock()
		defer l.mu.Unlock()
		l.accounts.forget(account)
	case errors.Is(err, ErrWrongLogin):
		l.recordFailure(l.accounts, account)
		l.recordFailure(l.sources, from)
	}
	return c, err
}

// acquireSlot waits for a free slot in a pool.
func acquireSlot(ctx context.Context, in *limits.Pool, from string) (*limits.Permit, error) {
	lease, err := in.Acquire(ctx, from, 1, nil)
	if errors.Is(err, limits.ErrFlood) {
		err = &TooManyLoginsError{RetryAfter: time.Second}
	}
	return lease, err
}

// checkHash compares a password with a user's hash. An unknown name takes the same time.
func (l *Authenticator) checkHash(p Principal, password string) error {
	hash := p.Password
	possible := p.Kind == KindUser && p.Provider == "" && len(hash) > 0 && len(password) <= maxPassword
	if !possible {
		hash = l.dummy
	}
	short := []byte(password[:min(len(password), maxPassword)])
	if l.compare(hash, short) == nil && possible {
		return nil
	}
	cost, _ := bcrypt.Cost(hash) // 0 for an invalid hash
	if usual, _ := bcrypt.Cost(l.dummy); cost < usual {
		_ = l.compare(l.dummy, short) // an imported hash must not answer faster than an unknown name
	}
	return ErrWrongLogin
}

// secretOf returns the robot's secret that matches the text. It needs neither bcrypt nor pauses: secrets are too long
// to guess.
func (l *Authenticator) secretOf(p Principal, text string) (found Secret, ok bool) {
	if p.Kind != KindRobot {
		return Secret{}, false
	}
	for _, s := range p.Secrets {
		if (s.Expires.IsZero() || l.now().Before(s.Expires)) && s.matches(text) {
			found, ok = s, true
		}
	}
	return found, ok
}

// checkBackoff returns a *TooManyLoginsError while the account or the source must pause. If begins is true, it also
// starts the account's next pause. Otherwise an attacker could try many passwords while one check runs.
func (l *Authenticator) checkBackoff(account, from string, begins bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.now()
	if wait := max(l.accounts.remaining(account, now), l.sources.remaining(from, now)); wait > 0 {
		return &TooManyLoginsError{RetryAfter: wait}
	}
	if begins {
		l.accounts.restart(account, now)
	}
	return nil
}

func (l *Authenticator) recordFailure(f *loginBackoff, key string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f.recordFailure(key, l.now())
}

// digest returns a keyed hash of a login. It changes with the password, the generation and the source.
func (l *Authenticator) digest(p Principal, password, from string) (out [sha256.Size]byte) {
	h := hmac.New(sha256.New, l.key)
	fmt.Fprintf(h, "%s\x00%s\x00%d\x00%s\x00%s\x00%s", p.Name, p.Password, p.Generation, p.Provider, from, password)
	copy(out[:], h.Sum(nil))
	return out
}

// cachedLogin returns the cached login. After maxMisses failures it returns none. Otherwise an attacker could keep
// guessing during a pause, since the cached password skips the pause.
func (l *Authenticator) cachedLogin(seen [sha256.Size]byte, account, from string) (v verified, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	v, ok = l.verified[loginKey{account, from}]
	return v, ok && v.digest == seen && l.now().Sub(v.at) < loginCacheTTL && v.misses.recent(l.now()) < maxMisses
}

// recordMiss counts a failure against the cached login of an account from a source, if there is one.
func (l *Authenticator) recordMiss(account, from string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	key, now := loginKey{account, from}, l.now()
	if v, ok := l.verified[key]; ok {
		v.misses = failure{count: v.misses.recent(now) + 1, last: now}
		l.verified[key] = v
	}
}

func (l *Authenticator) cacheLogin(seen [sha256.Size]byte, account, from string, who Caller) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.now()
	if len(l.verified) >= maxCachedLogins {
		for k, v := range l.verified {
			if len(l.verified) >= maxCachedLogins || now.Sub(v.at) >= loginCacheTTL {
				delete(l.verified, k)
			}
		}
	}
	key := loginKey{account, from}
	l.verified[key] = verified{digest: seen, at: now, caller: who, misses: l.verified[key].misses}
}
