package admin

import (
	"time"

	"pier/api/access/auth"
	"pier/api/access/sso"
	"pier/api/client"
)

// expiryState classifies credentials as active, expiring soon or expired. If expires is zero, they never expire.
func expiryState(expires, now time.Time) string {
	expiry := auth.Expiry{At: expires}
	switch {
	case expiry.IsPast(now):
		return client.StateExpired
	case expiry.IsNear(now):
		return client.StateExpiring
	}
	return client.StateActive
}

// checkExpiry warns about credentials that expire soon: robot accounts, personal tokens, and the CA certificates of
// identity providers and trust rules. It also warns about robots and certificates that have already expired. Expired
// personal tokens are not reported, because only their owner knows whether they are still needed.
func (d Doctor) checkExpiry() []client.Finding {
	snapshot, err := d.access.Snapshot()
	if err != nil {
		return nil
	}

	var findings []client.Finding
	now := d.access.Now()
	warnIfExpiring := func(what client.Text, expires time.Time, remedy client.Text) {
		at := expires.UTC().Format(time.RFC3339)
		switch expiryState(expires, now) {
		case client.StateExpired:
			findings = append(findings, client.Warning(client.ExpiryCheck, client.Textf("%s expired at %s", what, at), remedy))
		case client.StateExpiring:
			findings = append(findings, client.Warning(client.ExpiryCheck, client.Textf("%s expires at %s", what, at), remedy))
		}
	}

	robots, tokens := snapshot.Permissions.Expiries()
	for _, robot := range robots {
		warnIfExpiring(client.Textf("the robot %s", robot.What), robot.At,
			client.Textf("renew the robot with `pier robot extend %s --expires 90d`, "+
				"or remove it with `pier robot rm`", robot.What))
	}
	for _, token := range tokens {
		if !token.IsPast(now) {
			warnIfExpiring(client.Textf("the personal token %s", token.What), token.At,
				client.Textf("the token's owner can create a new one with `pier auth token add`"))
		}
	}

	replaceCA := client.Textf("add the provider or trust rule again with --replace, " +
		"and pass the new CA certificate to --ca")
	for _, provider := range snapshot.Providers {
		expires := sso.LastExpiry(provider.CA())
		warnIfExpiring(client.Textf("the CA of the provider %s", provider.Name), expires, replaceCA)
	}
	for _, rule := range snapshot.Rules {
		expires := sso.LastExpiry(rule.CA)
		warnIfExpiring(client.Textf("the CA of the trust rule %s", rule.Name), expires, replaceCA)
	}
	return findings
}
