package admin

import (
	"cmp"
	"slices"
	"time"

	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
)

// renewalGracePeriod is how long renewals may fail before the doctor reports that. It outlasts a provider's restart.
const renewalGracePeriod = 2 * time.Minute

// checkRenewals reports the OpenID users about whom Pier can't get their provider's word. A user whom the provider
// refuses has simply left, and is no finding.
func (d Doctor) checkRenewals() []client.Finding {
	snapshot, err := d.access.Snapshot()
	if err != nil || d.state.AwaitsFinalization(fsm.RecordRenewal{}) {
		return nil
	}
	records, _ := d.access.Renewals.All(snapshot) // If the state can't be read, other checks report it.
	now := d.access.Now()

	var findings []client.Finding
	for _, provider := range snapshot.Providers {
		if provider.OIDC == nil {
			continue
		}

		isOther := func(r httpguard.Renewal) bool {
			return r.Provider != provider.Name || r.UserRefused || !r.HasCredentials(snapshot, now)
		}
		ofProvider := slices.DeleteFunc(slices.Clone(records), isOther)
		slices.SortStableFunc(ofProvider, func(a, b httpguard.Renewal) int { return a.Confirmed.Compare(b.Confirmed) })

		// A check has one finding, so only the most urgent one counts.
		found := slices.Concat(
			checkFailingRenewals(provider.Name, ofProvider, now),
			checkLapsingUsers(provider.Name, ofProvider),
			checkUnrenewedTokens(provider.Name, snapshot.Stored, now),
		)
		findings = append(findings, found[:min(len(found), 1)]...)
	}
	return findings
}

// checkFailingRenewals reports that a provider doesn't answer, or refuses Pier's client. The records are sorted by the
// time of their confirmation.
func checkFailingRenewals(provider string, records []httpguard.Renewal, now time.Time) []client.Finding {
	var failing []httpguard.Renewal
	var failure string
	suspended := 0

	for _, record := range records {
		isSuspended := record.Standing == fsm.StandingSuspended
		if record.Failure == "" || (!isSuspended && now.Sub(record.FailingSince) < renewalGracePeriod) {
			continue
		}

		failing = append(failing, record)
		failure = cmp.Or(failure, record.Failure)
		if isSuspended {
			suspended++
		}
	}

	check := client.RenewalsCheck.With(provider)
	remedy := client.Textf("check that the leader can reach the provider, and that the client ID and secret are right")

	switch {
	case suspended > 0:
		return []client.Finding{client.Problem(check,
			client.Textf("logins through %s can't be renewed, so users are suspended (%d): %s", provider, suspended, failure),
			remedy)}
	case len(failing) > 0:
		return []client.Finding{client.Warning(check,
			client.Textf("logins through %s can't be renewed, so users will be suspended from %s on: %s",
				provider, suspensionTime(failing[0]), failure),
			remedy)}
	}
	return nil
}

// checkLapsingUsers reports the users who have lost their refresh token, as in a restore. The records are sorted by the
// time of their confirmation.
func checkLapsingUsers(provider string, records []httpguard.Renewal) []client.Finding {
	isOther := func(r httpguard.Renewal) bool { return r.Standing != fsm.StandingLapsing }
	lapsing := slices.DeleteFunc(slices.Clone(records), isOther)
	if len(lapsing) == 0 {
		return nil
	}

	return []client.Finding{client.Warning(client.RenewalsCheck.With(provider),
		client.Textf("users of %s who have no refresh token (%d), such as %s, will be suspended from %s on",
			provider, len(lapsing), lapsing[0].User, suspensionTime(lapsing[0])),
		client.Textf("ask the users to log in again"))}
}

// checkUnrenewedTokens reports the personal tokens from before the upgrade that outlast a session, and whose owners
// haven't given Pier a refresh token since.
func checkUnrenewedTokens(provider string, stored fsm.Access, now time.Time) []client.Finding {
	outlastsSession := func(token fsm.PersonalToken) bool {
		return fsm.FromMillis(token.Expires).Sub(now) > auth.OpenIDSessionTTL+renewalGracePeriod
	}

	var users []string
	for _, user := range stored.Principals {
		isUnchecked := user.Provider == provider && stored.Standing(user.Name) == ""
		if isUnchecked && slices.ContainsFunc(user.Tokens, outlastsSession) {
			users = append(users, user.Name)
		}
	}
	if len(users) == 0 {
		return nil
	}

	return []client.Finding{client.Warning(client.RenewalsCheck.With(provider),
		client.Textf("Pier can't ask %s about some users who have personal tokens (%d), such as %s",
			provider, len(users), users[0]),
		client.Textf("allow the scope offline_access at the provider, and ask the users to log in again"))}
}

func suspensionTime(record httpguard.Renewal) string {
	return record.Confirmed.Add(httpguard.MaxUnconfirmed).UTC().Format(time.RFC3339)
}
