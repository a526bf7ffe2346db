package admin

import (
	"time"

	"pier/api/auth"
	"pier/api/client"
)

// stateOf returns the state of credentials that end at a time. The zero time means never.
func stateOf(end, now time.Time) string {
	switch e := (auth.Expiry{At: end}); {
	case e.IsPast(now):
		return client.StateExpired
	case e.IsNear(now):
		return client.StateExpiring
	}
	return client.StateActive
}

// checkExpiry finds the robots that have expired or will soon, and the personal tokens that will soon. An expired token
// is no finding: only its user knows whether anything still needs it.
func (d Doctor) checkExpiry() (out []client.Finding) {
	const check = "expiry"
	s, err := d.access.Snapshot()
	if err != nil {
		return nil
	}
	now := d.access.Now()
	robots, tokens := s.Permissions.Expiries()
	for _, e := range robots {
		at := e.At.UTC().Format(time.RFC3339)
		remedy := "`pier robot extend " + e.What + " --expires 90d` extends it, and `pier robot rm` removes it"
		if e.IsPast(now) {
			out = append(out, client.Warning(check, "the robot "+e.What+" expired at "+at, remedy))
		} else if e.IsNear(now) {
			out = append(out, client.Warning(check, "the robot "+e.What+" expires at "+at, remedy))
		}
	}
	for _, e := range tokens {
		if e.IsNear(now) && !e.IsPast(now) {
			out = append(out, client.Warning(check,
				"the personal token "+e.What+" expires at "+e.At.UTC().Format(time.RFC3339),
				"its user can make a new one with `pier token add`"))
		}
	}
	return out
}
