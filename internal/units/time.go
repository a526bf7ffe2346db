package units

import (
	"errors"
	"time"
)

var (
	// ErrTime means that a string is neither a date nor a time.
	ErrTime = errors.New("want a date such as 2027-03-01, or a time such as 2027-03-01T12:00:00Z")
	// ErrMoment means that a string is neither a duration nor a date or a time.
	ErrMoment = errors.New("want a duration such as 12h or 90d, or a date such as 2027-03-01")
)

// IsUnlimited reports whether text is one of the words that remove a limit on a size, a count or a lifetime.
func IsUnlimited(text string) bool { return text == "never" || text == "unlimited" }

// ParseTime accepts a time in RFC 3339 format, or a date, which stands for its start in UTC. It returns ErrTime for any
// other text, and for times up to the Unix epoch, which the state can't tell from "never".
func ParseTime(text string) (time.Time, error) {
	for _, layout := range []string{time.RFC3339, time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil && t.Unix() > 0 {
			return t, nil
		}
	}

	return time.Time{}, ErrTime
}

// ParseExpiry returns the end of a lifetime. It accepts a positive duration that counts from now, and what ParseTime
// accepts. For the words of IsUnlimited, it returns the zero time. The error is ErrMoment.
func ParseExpiry(text string, now time.Time) (time.Time, error) {
	if IsUnlimited(text) {
		return time.Time{}, nil
	}

	if lifetime, err := ParsePositiveDuration(text); err == nil {
		return now.Add(lifetime), nil
	}
	return parseMoment(text)
}

// ParseSince returns the start of a period. It accepts a positive duration that counts back from now, and what
// ParseTime accepts. The error is ErrMoment.
func ParseSince(text string, now time.Time) (time.Time, error) {
	if age, err := ParsePositiveDuration(text); err == nil {
		return now.Add(-age), nil
	}
	return parseMoment(text)
}

func parseMoment(text string) (time.Time, error) {
	t, err := ParseTime(text)
	if err != nil {
		return time.Time{}, ErrMoment
	}
	return t, nil
}
