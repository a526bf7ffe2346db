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

// ParseDuration accepts what time.ParseDuration accepts, and also a whole number of days such as 90d. It returns
// ErrDuration for any other text.
func ParseDuration(text string) (time.Duration, error) {
	if number, ok := strings.CutSuffix(text, "d"); ok {
		days, err := strconv.Atoi(number)
		if err != nil || days < 0 || days > maxDays {
			return 0, ErrDuration
		}

		return time.Duration(days) * Day, nil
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
