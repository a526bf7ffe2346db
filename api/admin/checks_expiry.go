package admin

import (
	"time"

	"pier/api/auth"
	"pier/api/client"
	"pier/api/identity"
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

// checkExpiry finds the robots and the CAs of providers and trust rules that have expired or will soon, and the
// personal tokens that will soon. An expired token is no finding: only its user knows whether anything still needs it.
func (d Doctor) checkExpiry() (out []client.Finding) {
	s, err := d.access.Snapshot()
	if err != nil {
		return nil
	}
	now := d.access.Now()
	check := func(what string, end time.Time, remedy string) {
		at := end.UTC().Format(time.RFC3339)
		switch stateOf(end, now) {
		case client.StateExpired:
			out = append(out, client.Warning("expiry", what+" expired at "+at, remedy))
		case client.StateExpiring:
			out = append(out, client.Warning("expiry", what+" expires at "+at, remedy))
		}
	}
	robots, tokens := s.Permissions.Expiries()
	for _, e := range robots {
		check("the robot "+e.What, e.At,
			"`pier robot extend "+e.What+" --expires 90d` extends it, and `pier robot rm` removes it")
	}
	for _, e := range tokens {
		if !e.IsPast(now) {
			check("the personal token "+e.What, e.At, "its user can make a new one with `pier token add`")
		}
	}
	const newCA = "add it again with --replace, and give --ca the next CA certificate"
	for _, p := range s.Providers {
		check("the CA of the provider "+p.Name, identity.LastExpiry(p.CA()), newCA)
	}
	for _, r := range s.Rules {
		check("the CA of the trust rule "+r.Name, identity.LastExpiry(r.CA), newCA)
	}
	return out
}
