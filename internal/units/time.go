package units

import (
	"errors"
	"regexp"
	"strings"
	"time"
)

var (
	// ErrTime means that a string is neither a date nor a time.
	ErrTime = errors.New("want a date such as 2027-03-01, or a time such as 2027-03-01T12:00:00Z")
	// ErrMoment means that a string is neither a duration nor a date or a time.
	ErrMoment = errors.New("want a duration such as 12h or 90d, or a date such as 2027-03-01")
	// ErrZone means that a time lacks its zone, or has an abbreviation such as CST, which several zones share.
	ErrZone = errors.New("end the time with UTC, or with an offset such as +09:00")
)

// timeSyntax captures the date, the time of day and the zone of a time. The last two may be empty.
var timeSyntax = regexp.MustCompile(
	`^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?|\d{6}))? ?([A-Z]+|[+-](?:[01]\d|2[0-3])(?::?[0-5]\d)?)?$`)

// IsUnlimited reports whether text is one of the words that remove a limit on a size, a count or a lifetime.
func IsUnlimited(text string) bool { return text == "never" || text == "unlimited" }

// FormatTime formats t to the minute in its own zone, as in "2027-03-01 12:00 UTC" or "2027-03-01 21:00 +09:00".
// ParseTime reads the result on any machine.
func FormatTime(t time.Time) string { return formatWithZone(t, "2006-01-02 15:04") }

// FormatTimeWithSeconds is like FormatTime, to the second.
func FormatTimeWithSeconds(t time.Time) string { return formatWithZone(t, time.DateTime) }

func formatWithZone(t time.Time, layout string) string {
	// Some zones once had offsets with seconds, which the notation can't express.
	if _, offset := t.Zone(); offset == 0 || offset%60 != 0 {
		return t.UTC().Format(layout) + " UTC"
	}
	return t.Format(layout + " -07:00")
}

// A Period is the day, minute or second that a text names. For a time in RFC 3339 format, it is a single instant.
type Period struct {
	// First and Last both belong to the period.
	First, Last time.Time
	// IsDay reports whether the text has only a date.
	IsDay bool
}

// ParsePeriod reads a date such as 2027-03-01, which may be followed by a time of day and a zone, as in RFC 3339 or in
// the results of FormatTime. A text without a zone is in the given location. If that is nil, a date is in UTC, and a
// time of day needs a zone.
//
// The error is ErrZone if the zone is missing or unknown, or if the location's clocks skip or repeat that time. It is
// ErrTime for any other text.
func ParsePeriod(text string, location *time.Location) (Period, error) {
	text = strings.ToUpper(strings.Join(strings.Fields(text), " "))
	match := timeSyntax.FindStringSubmatch(text)
	if match == nil {
		return Period{}, ErrTime
	}

	date := match[1]
	clock := match[2]
	zone := match[3]

	layout, length := clockLayout(clock)
	wall, err := time.Parse(time.DateOnly+"T"+layout, date+"T"+clock)
	if err != nil || (clock == "" && zone != "" && zone != "UTC") {
		return Period{}, ErrTime
	}

	if zone != "" {
		if location, err = parseZone(zone); err != nil {
			return Period{}, err
		}
	}
	if clock == "" {
		return dayIn(wall, location), nil
	}

	first, err := timeIn(wall, location)
	if err != nil {
		return Period{}, err
	}

	if isExact := length == time.Second && text[len(date)] == 'T'; isExact {
		return Period{First: first, Last: first}, nil
	}
	return Period{First: first, Last: first.Add(length - 1)}, nil
}

// clockLayout returns the layout for a time of day that timeSyntax has matched, and the length of its last unit.
func clockLayout(clock string) (string, time.Duration) {
	switch len(clock) {
	case 0:
		return "", Day
	case len("15:04"):
		return "15:04", time.Minute
	case len("150405"): // The folders of backups are named like this.
		return "150405", time.Second
	case len(time.TimeOnly):
		return time.TimeOnly, time.Second
	}
	return time.TimeOnly, time.Nanosecond
}

func parseZone(zone string) (*time.Location, error) {
	if zone == "UTC" || zone == "GMT" {
		return time.UTC, nil
	}

	for _, layout := range []string{"Z07:00", "Z0700", "Z07"} {
		if t, err := time.Parse(layout, zone); err == nil {
			_, offset := t.Zone()
			return time.FixedZone("", offset), nil
		}
	}
	return nil, ErrZone
}

// dayIn returns the day in a location that has the same date as midnight, which is in UTC.
func dayIn(midnight time.Time, location *time.Location) Period {
	if location == nil {
		location = time.UTC
	}

	year, month, day := midnight.Date()
	first := time.Date(year, month, day, 0, 0, 0, 0, location)
	next := time.Date(year, month, day+1, 0, 0, 0, 0, location)
	return Period{First: first, Last: next.Add(-1), IsDay: true}
}

// timeIn returns the instant at which the clocks of a location show what wall shows in UTC. It returns ErrZone unless
// there is exactly one.
func timeIn(wall time.Time, location *time.Location) (time.Time, error) {
	if location == nil {
		return time.Time{}, ErrZone
	}

	// The offsets of the day before and the day after differ when daylight saving time begins or ends.
	var found []time.Time
	for _, near := range []time.Time{wall.Add(-Day), wall.Add(Day)} {
		_, offset := near.In(location).Zone()
		t := wall.Add(-time.Duration(offset) * time.Second)
		if _, actual := t.In(location).Zone(); actual == offset {
			found = append(found, t)
		}
	}

	if len(found) == 0 || !found[0].Equal(found[len(found)-1]) {
		return time.Time{}, ErrZone
	}
	return found[0], nil
}

// ParseTime returns the beginning of the period that ParsePeriod reads without a location, or its error.
func ParseTime(text string) (time.Time, error) {
	period, err := ParsePeriod(text, nil)
	return period.First, err
}

// ParseSince returns the start of a period. It accepts a positive duration that counts back from now, and what
// ParseTime accepts. The error is ErrMoment or ErrZone.
func ParseSince(text string, now time.Time) (time.Time, error) {
	period, err := parsePast(text, now)
	return period.First, err
}

// ParseAsOf is like ParseSince, but returns the end of a minute or a second, so that a time that Pier has printed for
// an event includes that event. A date still stands for its start.
func ParseAsOf(text string, now time.Time) (time.Time, error) {
	period, err := parsePast(text, now)
	if period.IsDay {
		return period.First, err
	}
	return period.Last, err
}

func parsePast(text string, now time.Time) (Period, error) {
	if age, err := ParsePositiveDuration(text); err == nil {
		return Period{First: now.Add(-age), Last: now.Add(-age)}, nil
	}

	// Callers would take the zero time for a missing one.
	period, err := ParsePeriod(text, nil)
	if errors.Is(err, ErrTime) || (err == nil && period.First.IsZero()) {
		return Period{}, ErrMoment
	}
	return period, err
}
