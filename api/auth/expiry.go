package auth

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// ExpiryNotice is how long before their expiry Pier warns about credentials.
const ExpiryNotice = 14 * 24 * time.Hour

// Expiry says when credentials end, and what their holder can do about it.
type Expiry struct {
	What   string    // such as "the robot ci"
	At     time.Time // zero means never
	Remedy string
}

// IsNear reports whether the credentials end within ExpiryNotice, or have ended.
func (e Expiry) IsNear(now time.Time) bool { return !e.At.IsZero() && e.At.Sub(now) < ExpiryNotice }

// IsPast reports whether the credentials have ended.
func (e Expiry) IsPast(now time.Time) bool { return !e.At.IsZero() && !now.Before(e.At) }

// Notice returns the warning for the holder of the credentials.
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

// ExpiredError refuses credentials that are right, but have expired. Only their holder gets it.
type ExpiredError struct{ Expiry }

func (e *ExpiredError) Error() string { return e.sentence("expired") }

// Unwrap returns ErrWrongLogin.
func (e *ExpiredError) Unwrap() error { return ErrWrongLogin }

// Expiry returns when a robot ends.
func (p Principal) Expiry() Expiry {
	return Expiry{"the robot " + p.Name, p.Expires, "an administrator can run `pier robot extend " + p.Name + "`"}
}

func (t PersonalToken) expiry() Expiry {
	return Expiry{"the personal token " + t.Name, t.Expires, "make a new one with `pier token add`"}
}

func replacedSecret(robot string, end time.Time) Expiry {
	return Expiry{"this old secret of " + robot, end, "use the one that `pier robot rotate` printed"}
}

// CheckExpiry returns an *ExpiredError if a robot has expired. A disabled robot must look like an unknown one, so the
// result is nil for it.
func (d *Permissions) CheckExpiry(name string, now time.Time) error {
	if p := d.principals[name]; !p.Disabled {
		return p.Expiry().check(now)
	}
	return nil
}

// expiredSecret returns an *ExpiredError if text is a secret of a robot, and the robot or the secret has expired.
func (d *Permissions) expiredSecret(name, text string, now time.Time) error {
	p := d.principals[name]
	i := slices.IndexFunc(p.Secrets, func(s Secret) bool { return s.matches(text) })
	if i < 0 || p.Disabled {
		return nil
	}
	return cmp.Or(replacedSecret(name, p.Secrets[i].Expires).check(now), p.Expiry().check(now))
}

// NearExpiry returns what ends the caller's credentials within ExpiryNotice, if anything does.
func (d *Permissions) NearExpiry(c Caller, now time.Time) (e Expiry, near bool) {
	switch {
	case c.PersonalToken != "":
		t, _ := d.principals[c.Name].tokenOf(c)
		e = t.expiry()
	case c.Kind != KindRobot:
	case !c.Until.IsZero() && c.Provider == "" && !c.Certificate && len(d.principals[c.Name].Secrets) > 1:
		e = replacedSecret(c.Name, c.Until)
	case !d.principals[c.Name].Expires.IsZero():
		e = d.principals[c.Name].Expiry()
	}
	return e, e.IsNear(now)
}

// Expiries returns when the robots and the personal tokens end, the earliest first. It leaves out disabled robots.
func (d *Permissions) Expiries() (robots, tokens []Expiry) {
	for _, p := range d.principals {
		if !p.Expires.IsZero() && !p.Disabled {
			robots = append(robots, Expiry{What: p.Name, At: p.Expires})
		}
		for _, t := range p.Tokens {
			tokens = append(tokens, Expiry{What: p.Name + "/" + t.Name, At: t.Expires})
		}
	}
	byTime := func(a, b Expiry) int { return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.What, b.What)) }
	slices.SortFunc(robots, byTime)
	slices.SortFunc(tokens, byTime)
	return robots, tokens
}
