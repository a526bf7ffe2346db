package units

import (
	"errors"
	"strings"
	"testing"
	"time"
	_ "time/tzdata" // The tests must not depend on the machine's zone files.
)

func TestTimesAreReadInEveryPrintedForm(t *testing.T) {
	noon := time.Date(2027, time.March, 1, 12, 0, 0, 0, time.UTC)

	for text, length := range map[string]time.Duration{
		"2027-03-01 12:00 UTC":           time.Minute,
		" 2027-03-01\u00a012:00  utc\n":  time.Minute,
		"2027-03-01 17:45 +05:45":        time.Minute,
		"2027-03-01 08:30 -0330":         time.Minute,
		"2027-03-01 09:00 -03":           time.Minute,
		"2027-03-01T12:00Z":              time.Minute,
		"2027-03-01 21:00:00 +09:00":     time.Second,
		"2027-03-01T12:00:00Z":           time.Nanosecond,
		"2027-03-01T13:00:00.000+01:00":  time.Nanosecond,
		"2027-03-01T120000Z":             time.Nanosecond,
		"2027-03-01 12:00:00.000000 GMT": time.Nanosecond,
	} {
		last := noon.Add(length - 1)
		if got, err := ParsePeriod(text, nil); err != nil || !got.First.Equal(noon) || !got.Last.Equal(last) {
			t.Errorf("ParsePeriod(%q) = %v, %v, want %v to %v", text, got, err, noon, last)
		}
		if got, err := ParseAsOf(text, noon); err != nil || !got.Equal(last) {
			t.Errorf("ParseAsOf(%q) = %v, %v, want %v", text, got, err, last)
		}
	}
}

func TestAmbiguousTimesAreRefused(t *testing.T) {
	for want, texts := range map[error][]string{
		ErrZone: {"2027-03-01 12:00", "2027-03-01T12:00:00", "2027-03-01 12:00 CST", "2027-03-01 12:00 PM"},
		ErrTime: {"", "03/01/2027", "01.03.2027", "27-03-01", "2027-02-30", "2027-03-01 24:00 UTC", "2027-03-01-12"},
	} {
		for _, text := range texts {
			if got, err := ParseTime(text); !errors.Is(err, want) {
				t.Errorf("ParseTime(%q) = %v, %v, want the error %q", text, got, err, want)
			}
		}
	}
}

func TestLocalTimesFollowDaylightSavingTime(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatalf("load the zone: %v", err)
	}

	for text, want := range map[string]string{
		"2027-03-28 01:59": "2027-03-28 00:59 UTC",
		"2027-03-28 03:00": "2027-03-28 01:00 UTC",
		"2027-03-28":       "2027-03-28 21:59 UTC",
	} {
		if got, err := ParsePeriod(text, berlin); err != nil || FormatTime(got.Last.UTC()) != want {
			t.Errorf("%q in Berlin = %v, %v, want it to end at %s", text, got, err, want)
		}
	}

	for _, skippedOrRepeated := range []string{"2027-03-28 02:30", "2027-10-31 02:30"} {
		if got, err := ParsePeriod(skippedOrRepeated, berlin); !errors.Is(err, ErrZone) {
			t.Errorf("%q in Berlin = %v, %v, want ErrZone", skippedOrRepeated, got, err)
		}
	}
}

func TestLifetimesThatCouldBeMonthsAreRefused(t *testing.T) {
	now := time.Now()

	_, lifetimeErr := ParseLifetime("6m")
	_, expiryErr := ParseExpiry(" 6m", now)
	_, shortErr := ParseShortExpiry("6m", now, 365*Day)
	for _, err := range []error{lifetimeErr, expiryErr, shortErr} {
		if err == nil || !strings.Contains(err.Error(), "360s for minutes, or 180d for months") {
			t.Errorf("the error for 6m = %v, want both readings", err)
		}
	}

	if got, err := ParseShortExpiry("10m", now, 30*Day); err != nil || got.Sub(now) != 10*time.Minute {
		t.Errorf("10m with a limit of 30d = %v, %v, want ten minutes", got.Sub(now), err)
	}
	if got, err := ParseLifetime("30m"); err != nil || got != 30*time.Minute {
		t.Errorf("ParseLifetime(30m) = %v, %v, want half an hour", got, err)
	}
}

func FuzzParseLifetime(f *testing.F) {
	f.Add("360s")
	f.Add("6m")

	f.Fuzz(func(t *testing.T, text string) {
		if lifetime, err := ParseLifetime(text); err == nil {
			if again, err := ParseLifetime(FormatLifetime(lifetime)); err != nil || again != lifetime || lifetime < 0 {
				t.Errorf("formatting and parsing %v = %v, %v, want the same lifetime", lifetime, again, err)
			}
		}
	})
}

func FuzzParsePeriod(f *testing.F) {
	for _, seed := range []string{"2027-03-01", "2027-03-01 21:00 +09:00", "2027-03-01T12:00:00.5Z"} {
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, text string) {
		period, err := ParsePeriod(text, nil)
		if err != nil {
			return
		}

		if length := period.Last.Sub(period.First); length < 0 || length >= Day {
			t.Errorf("ParsePeriod(%q) = %v, want a period of at most a day", text, period)
		}
		if want, err := time.Parse(time.RFC3339, text); err == nil && !period.Last.Equal(want) {
			t.Errorf("ParsePeriod(%q) = %v, want exactly %v", text, period, want)
		}

		// An offset can move a time out of the years that have four digits.
		if year := period.First.Year(); year < 0 || year > 9999 {
			return
		}
		printed := FormatTimeWithSeconds(period.First)
		if again, err := ParseTime(printed); err != nil || again.Unix() != period.First.Unix() {
			t.Errorf("ParseTime(%q) = %v, %v, want %v", printed, again, err, period.First)
		}
	})
}
