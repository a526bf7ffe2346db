package units

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

const (
	// Day is the unit d in durations. It ignores daylight saving time.
	Day = 24 * time.Hour

	// maxDays is about a hundred years, which keeps a duration from overflowing.
	maxDays = 36500
)

// ErrDuration means that a string is not a valid duration. The caller adds the name of the setting.
var ErrDuration = errors.New("want a duration such as 30s, 12h or 90d")

// daysPerUnit has the units that time.ParseDuration lacks. There is none for months, because m means minutes.
var daysPerUnit = map[string]int{"d": 1, "w": 7, "y": 365}

// ParseDuration accepts what time.ParseDuration accepts, and also a whole number of days, weeks or years, such as 90d,
// 4w or 1y. It returns ErrDuration for any other text.
func ParseDuration(text string) (time.Duration, error) {
	text = strings.TrimSpace(text)

	unitStart := max(len(text)-1, 0)
	if days, ok := daysPerUnit[text[unitStart:]]; ok {
		count, err := strconv.Atoi(text[:unitStart])
		if err != nil || count < 0 || count > maxDays/days {
			return 0, ErrDuration
		}

		return time.Duration(count*days) * Day, nil
	}

	duration, err := time.ParseDuration(text)
	if err != nil {
		return 0, ErrDuration
	}

	return duration, nil
}

// ParsePositiveDuration is like ParseDuration, but refuses zero and negative durations. The error quotes the text and
// wraps ErrDuration.
func ParsePositiveDuration(text string) (time.Duration, error) {
	duration, err := ParseDuration(text)
	if err != nil || duration <= 0 {
		return 0, fmt.Errorf("%q: %w", text, ErrDuration)
	}

	return duration, nil
}

// FormatDuration formats a duration in the largest unit that divides it, as in 3d or 90m. Parsing the result with
// ParseDuration yields exactly the same duration.
func FormatDuration(duration time.Duration) string {
	switch {
	case duration <= 0:
		return duration.String()
	case duration%Day == 0 && duration <= maxDays*Day:
		return fmt.Sprintf("%dd", duration/Day)
	case duration%time.Hour == 0:
		return fmt.Sprintf("%dh", duration/time.Hour)
	case duration%time.Minute == 0:
		return fmt.Sprintf("%dm", duration/time.Minute)
	default:
		return duration.String()
	}
}

// DurationFlag is the value of a command-line flag that takes a duration. It implements pflag.Value.
type DurationFlag time.Duration

// Set parses the flag's argument. It returns ErrDuration if the argument is invalid.
func (f *DurationFlag) Set(text string) error {
	duration, err := ParseDuration(text)
	if err != nil {
		return err
	}

	*f = DurationFlag(duration)
	return nil
}

// String returns the value in a form that Set accepts. Zero is formatted as "0", so that help output doesn't show it as
// a default.
func (f *DurationFlag) String() string {
	if *f == 0 {
		return "0"
	}

	return FormatDuration(time.Duration(*f))
}

// Type returns the name that help texts use for the flag's argument.
func (f *DurationFlag) Type() string {
	return "duration"
}

// TimeLimitFlag is like DurationFlag, for a limit whose value 0 means that there is none. It also accepts the words of
// IsUnlimited.
type TimeLimitFlag time.Duration

// Set parses the flag's argument. It returns ErrDuration if the argument is invalid.
func (f *TimeLimitFlag) Set(text string) error {
	if IsUnlimited(text) {
		text = "0"
	}
	return (*DurationFlag)(f).Set(text)
}

// String returns the value in a form that Set accepts.
func (f *TimeLimitFlag) String() string { return (*DurationFlag)(f).String() }

// Type returns the name that help texts use for the flag's argument.
func (f *TimeLimitFlag) Type() string { return (*DurationFlag)(f).Type() }
