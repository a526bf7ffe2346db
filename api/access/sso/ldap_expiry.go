package sso

import (
	"strconv"
	"time"

	ber "github.com/go-asn1-ber/asn1-ber"
	"github.com/go-ldap/ldap/v3"
)

// expiryAttributes lists the attributes that hold an account's end date in Active Directory, OpenLDAP's password policy
// and FreeIPA, in that order. These directories check the date when the user binds, but a token involves no such bind,
// and a filter can't refer to the current date.
var expiryAttributes = []string{"accountExpires", "pwdEndTime", "krbPrincipalExpiration"}

const (
	// Active Directory counts ticks of 100 nanoseconds since the year 1601.
	ticksPerSecond        = 10_000_000
	secondsFrom1601To1970 = 11_644_473_600
)

// expiryOf reports whether an account has passed its end date, and returns that date if so.
func expiryOf(entry *ldap.Entry) (end time.Time, hasExpired bool) {
	for _, attribute := range expiryAttributes {
		end, ok := parseEndDate(entry.GetEqualFoldAttributeValue(attribute))
		if ok && !time.Now().Before(end) {
			return end, true
		}
	}

	return time.Time{}, false
}

// parseEndDate parses Active Directory's ticks, or a generalized time (RFC 4517). It returns false if there is no end
// date. Active Directory writes that as 0, or as a date in the far future.
func parseEndDate(value string) (time.Time, bool) {
	if ticks, err := strconv.ParseInt(value, 10, 64); err == nil {
		return time.Unix(ticks/ticksPerSecond-secondsFrom1601To1970, 0), ticks > 0
	}

	end, err := ber.ParseGeneralizedTime([]byte(value))
	return end, err == nil
}
