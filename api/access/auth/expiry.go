package auth

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// ExpiryNotice is how far in advance Pier warns that credentials will expire.
const ExpiryNotice = 14 * 24 * time.Hour

// Expiry says when credentials expire, and how their owner can renew them.
type Expiry struct {
	// What names the credentials, for example "the robot ci".
	What string
	// At is when the credentials expire. The zero time means never.
	At     time.Time
	Remedy string
}

// IsNear reports whether the credentials expire within ExpiryNotice, or have already expired.
func (e Expiry) IsNear(now time.Time) bool {
	return !e.At.IsZero() && e.At.Sub(now) < ExpiryNotice
}

// IsPast reports whether the credentials have expired.
func (e Expiry) IsPast(now time.Time) bool {
	return !e.At.IsZero() && !now.Before(e.At)
}

// Notice returns a one-line warning that says when the credentials expire or expired, and how to renew them.
func (e Expiry) Notice(now time.Time) string {
	if e.IsPast(now) {
		return e.sentence("expired")
	}
	return e.sentence("expires")
}

func (e Expiry) sentence(verb string) string {
	return fmt.Sprintf("%s %s at %s; %s", e.What, verb, e.At.UTC().Format(time.RFC3339), e.Remedy)
}

func (e Expiry) check(now time.Time) error {
	if e.IsPast(now) {
		return &ExpiredError{e}
	}
	return nil
}

// ExpiredError means that credentials are correct but have expired. It is returned only to a client that has presented
// those credentials, so it reveals nothing to someone who is guessing.
type ExpiredError struct{ Expiry }

func (e *ExpiredError) Error() string { return e.sentence("expired") }

// Unwrap makes the error match ErrWrongLogin.
func (e *ExpiredError) Unwrap() error { return ErrWrongLogin }

// Expiry says when a robot account expires, and how to extend it.
func (p Principal) Expiry() Expiry {
	return Expiry{
		What:   "the robot " + p.Name,
		At:     p.Expires,
		Remedy: "an administrator can run `pier robot extend " + p.Name + "`",
	}
}

func (t PersonalToken) expiry() Expiry {
	return Expiry{
		What:   "the personal token " + t.Name,
		At:     t.Expires,
		Remedy: "make a new one with `pier auth token add`",
	}
}

// replacedSecret describes the expiry of a robot's old secret after a rotation.
func replacedSecret(robot string, expires time.Time) Expiry {
	return Expiry{
		What:   "this old secret of " + robot,
		At:     expires,
		Remedy: "use the one that `pier robot rotate` printed",
	}
}

// CheckExpiry returns an *ExpiredError if the named robot has expired. It returns nil for a disabled robot, which must
// be indistinguishable from one that doesn't exist.
func (p *Permissions) CheckExpiry(name string, now time.Time) error {
	principal := p.principals[name]
	if principal.Disabled {
		return nil
	}

	return principal.Expiry().check(now)
}

// expiredSecret returns an *ExpiredError if text is one of the named robot's secrets, and either that secret or the
// robot itself has expired.
func (p *Permissions) expiredSecret(name, text string, now time.Time) error {
	robot := p.principals[name]
	i := slices.IndexFunc(robot.Secrets, func(s Secret) bool { return s.matches(text) })
	if i < 0 || robot.Disabled {
		return nil
	}

	if err := replacedSecret(name, robot.Secrets[i].Expires).check(now); err != nil {
		return err
	}

	return robot.Expiry().check(now)
}

// NearExpiry returns the expiry of the caller's personal token, old robot secret or robot account, and reports whether
// that expiry is within ExpiryNotice.
func (p *Permissions) NearExpiry(caller Caller, now time.Time) (expiry Expiry, near bool) {
	principal := p.principals[caller.Name]
	isRobot := caller.Kind == KindRobot
	usedExpiringSecret := caller.Provider == "" && !caller.Certificate && !caller.Until.IsZero()

	switch {
	case caller.PersonalToken != "":
		token, _ := principal.tokenOf(caller)
		expiry = token.expiry()
	case isRobot && usedExpiringSecret && len(principal.Secrets) > 1:
		expiry = replacedSecret(caller.Name, caller.Until)
	case isRobot && !principal.Expires.IsZero():
		expiry = principal.Expiry()
	}

	return expiry, expiry.IsNear(now)
}

// Expiries returns the expiry times of robots and of personal tokens, earliest first. It omits robots that are disabled
// or never expire. Tokens are named USER/TOKEN.
func (p *Permissions) Expiries() (robots, tokens []Expiry) {
	for _, principal := range p.principals {
		if !principal.Expires.IsZero() && !principal.Disabled {
			robots = append(robots, Expiry{What: principal.Name, At: principal.Expires})
		}

		for _, token := range principal.Tokens {
			tokens = append(tokens, Expiry{What: principal.Name + "/" + token.Name, At: token.Expires})
		}
	}

	byTime := func(a, b Expiry) int {
		return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.What, b.What))
	}
	slices.SortFunc(robots, byTime)
	slices.SortFunc(tokens, byTime)

	return robots, tokens
}
