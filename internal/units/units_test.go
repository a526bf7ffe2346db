package units

import (
	"errors"
	"testing"
	"time"
)

func TestDurationsAreParsedAndFormatted(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"0s": 0, "1.5s": 1500 * time.Millisecond, "90m": 90 * time.Minute, "36h": 36 * time.Hour, "2d": 48 * time.Hour,
	} {
		if got, err := ParseDuration(text); err != nil || got != want {
			t.Errorf("ParseDuration(%q) = %v, %v, want %v", text, got, err, want)
		}
		if got := FormatDuration(want); got != text {
			t.Errorf("FormatDuration(%v) = %q, want %q", want, got, text)
		}
	}

	for text, want := range map[string]time.Duration{"4w": 28 * Day, "1y": 365 * Day, "100y": maxDays * Day} {
		if got, err := ParseDuration(text); err != nil || got != want {
			t.Errorf("ParseDuration(%q) = %v, %v, want %v", text, got, err, want)
		}
	}

	for _, text := range []string{"", "w", "-1w", "101y", "5", "0", "0d", "-1h", "-1d", "1.5d", "999999d"} {
		if _, err := ParsePositiveDuration(text); !errors.Is(err, ErrDuration) {
			t.Errorf("ParsePositiveDuration(%q) returns %v, want ErrDuration", text, err)
		}
	}
}

// FuzzRoundTrip checks that formatting a value and parsing the result gives the same value, which web forms rely on.
func FuzzRoundTrip(f *testing.F) {
	f.Add("90m")

	f.Fuzz(func(t *testing.T, text string) {
		if duration, err := ParseDuration(text); err == nil {
			if again, err := ParseDuration(FormatDuration(duration)); err != nil || again != duration {
				t.Errorf("formatting and parsing %v = %v, %v, want the same duration", duration, again, err)
			}
		}
	})
}

func TestMomentsAreDurationsDatesOrTimes(t *testing.T) {
	now := time.Date(2027, time.March, 10, 0, 0, 0, 0, time.UTC)
	day := func(n int) time.Time { return now.AddDate(0, 0, n) }

	for text, want := range map[string]struct{ expiry, since time.Time }{
		"2d":                        {day(2), day(-2)},
		"2027-03-11":                {day(1), day(1)},
		"2027-03-11T01:00:00+01:00": {day(1), day(1)},
	} {
		expiry, _ := ParseExpiry(text, now)
		since, _ := ParseSince(text, now)
		if !expiry.Equal(want.expiry) || !since.Equal(want.since) {
			t.Errorf("%q expires at %v and begins at %v, want %v", text, expiry, since, want)
		}
	}

	for _, text := range []string{"never", "unlimited"} {
		expiry, expiryErr := ParseExpiry(text, now)
		size, sizeErr := ParseSizeLimit(text)
		if !expiry.IsZero() || size != 0 || expiryErr != nil || sizeErr != nil {
			t.Errorf("%q = %v, %v and %d, %v, want no limit", text, expiry, expiryErr, size, sizeErr)
		}
	}

	for _, text := range []string{"", "0", "-1h", "1970-01-01", "0001-01-01T00:00:00Z", "tomorrow"} {
		if got, err := ParseExpiry(text, now); err == nil {
			t.Errorf("ParseExpiry(%q) = %v, want an error", text, got)
		}
	}
}
