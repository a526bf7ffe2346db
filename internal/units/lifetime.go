package units

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// month is the length that messages suggest for a month.
const month = 30 * Day

// usualMonths lists the numbers of months that people choose for a lifetime.
var usualMonths = []int{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 18, 24, 36, 48}

// ParseLifetime is like ParseDuration, for the time until something expires. It refuses negative durations with
// ErrDuration, and a text such as 6m, which could mean months, with an error that suggests both readings.
func ParseLifetime(text string) (time.Duration, error) {
	if err := checkMonths(text, math.MaxInt64); err != nil {
		return 0, err
	}

	lifetime, err := ParseDuration(text)
	if err != nil || lifetime < 0 {
		return 0, ErrDuration
	}
	return lifetime, nil
}

// FormatLifetime is like FormatDuration, but ParseLifetime accepts the result too.
func FormatLifetime(lifetime time.Duration) string {
	text := FormatDuration(lifetime)
	if checkMonths(text, math.MaxInt64) != nil {
		return fmt.Sprintf("%ds", lifetime/time.Second)
	}
	return text
}

// checkMonths returns an error if text could stand for a number of months that doesn't exceed the limit.
func checkMonths(text string, limit time.Duration) error {
	number, isMinutes := strings.CutSuffix(strings.TrimSpace(text), "m")
	count, _ := strconv.Atoi(number)
	if !isMinutes || !slices.Contains(usualMonths, count) || time.Duration(count)*month > limit {
		return nil
	}

	return fmt.Errorf("m could mean minutes or months; write %s for minutes, or %s for months",
		strconv.Itoa(count*60)+"s", FormatDuration(time.Duration(count)*month))
}

// ParseExpiry returns the end of a lifetime. It accepts a positive result of ParseLifetime, which counts from now, and
// what ParseEnd accepts. For the words of IsUnlimited, it returns the zero time. The error names the cause if the text
// is ambiguous, and is otherwise ErrMoment.
func ParseExpiry(text string, now time.Time) (time.Time, error) {
	return ParseShortExpiry(text, now, math.MaxInt64)
}

// ParseShortExpiry is like ParseExpiry for something that can't last longer than limit. It takes 10m for minutes if ten
// months would be too long. The caller must enforce the limit.
func ParseShortExpiry(text string, now time.Time, limit time.Duration) (time.Time, error) {
	if IsUnlimited(text) {
		return time.Time{}, nil
	}
	if err := checkMonths(text, limit); err != nil {
		return time.Time{}, err
	}

	if lifetime, err := ParsePositiveDuration(text); err == nil {
		return now.Add(lifetime), nil
	}

	end, err := ParseEnd(text)
	if errors.Is(err, ErrTime) {
		return time.Time{}, ErrMoment
	}
	return end, err
}

// ParseEnd is like ParseTime, for the time at which something expires. It also returns ErrTime for times up to the Unix
// epoch, which the state can't tell from "never".
func ParseEnd(text string) (time.Time, error) {
	end, err := ParseTime(text)
	if err == nil && end.Unix() <= 0 {
		return time.Time{}, ErrTime
	}
	return end, err
}
