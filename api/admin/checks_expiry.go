package admin

import (
	"time"

	"pier/api/auth"
	"pier/api/client"
	"pier/api/identity"
)

// expiryState returns the state of credentials that end at a time. The zero time means never.
func expiryState(end, now time.Time) string {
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
	warnIfExpiring := func(what client.Text, end time.Time, remedy client.Text) {
		at := end.UTC().Format(time.RFC3339)
		switch expiryState(end, now) {
		case client.StateExpired:
			out = append(out, client.Warning("expiry", client.Textf("%s expired at %s", what, at), remedy))
		case client.StateExpiring:
			out = append(out, client.Warning("expiry", client.Textf("%s expires at %s", what, at), remedy))
		}
	}
	robots, tokens := s.Permissions.Expiries()
	for _, e := range robots {
		warnIfExpiring(client.Textf("the robot %s", e.What), e.At,
			client.Textf("`pier robot extend %s --expires 90d` extends it, and `pier robot rm` removes it", e.What))
	}
	for _, e := range tokens {
		if !e.IsPast(now) {
			warnIfExpiring(client.Textf("the personal token %s", e.What), e.At,
				client.Textf("its user can make a new one with `pier token add`"))
		}
	}
	newCA := client.Textf("add it again with --replace, and give --ca the next CA certificate")
	for _, p := range s.Providers {
		warnIfExpiring(client.Textf("the CA of the provider %s", p.Name), identity.LastExpiry(p.CA()), newCA)
	}
	for _, r := range s.Rules {
		warnIfExpiring(client.Textf("the CA of the trust rule %s", r.Name), identity.LastExpiry(r.CA), newCA)
	}
	return out
}
