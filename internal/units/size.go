// Package units parses and formats the sizes, durations and dates that users type, so that flags, configuration files,
// web forms and the admin API all accept the same notation. Start with ParseSize, ParseDuration and ParsePeriod.
package units

import (
	"errors"
	"regexp"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
)

const (
	// maxSize is far above any real size, and low enough that adding a real size to it can't overflow.
	maxSize = 1 << 62
	// minBareSize is the smallest size other than 0 that needs no unit. A smaller number has probably lost its unit.
	minBareSize = 1_000_000
)

// ErrSize means that a string is not a valid size. The caller adds the name of the setting.
var ErrSize = errors.New("want a size such as 50MiB or 2TB")

// These errors are about texts that people mean as sizes, but that have more than one reading.
var (
	errSizeComma = errors.New("want a size without a comma, such as 1.5TB or 1500GB")
	errSizePoint = errors.New("a point before three digits could separate thousands; write a size such as 1.5TB or 1500GB")
	errSizeUnit  = errors.New("the number needs a unit, as in 50MiB or 2TB")
	errRateBits  = errors.New("a lower-case b could mean bits; write bytes per second, such as 50MB")
)

var (
	// sizeSyntax captures the number and the unit of a size.
	sizeSyntax = regexp.MustCompile(`^([0-9.]+)[\t\p{Zs}]*([A-Za-z]*)$`)
	// thousands matches a number such as 1.500, which is 1500 in much of the world.
	thousands = regexp.MustCompile(`^[1-9]\d{0,2}\.\d{3}$`)
	// bitUnit matches the end of a rate such as 100Mb, which is how network speeds are written in bits.
	bitUnit = regexp.MustCompile(`[KMGT]i?b$`)
)

// ParseSize returns the number of bytes in a size such as 500GiB, "1.5 TB" or 4096B. It refuses what people could mean
// in two ways: a comma, a number such as 1.500, and a positive number below a million without a unit. The error names
// that cause, and never quotes the text. For any other invalid text, including negative sizes and those above 4 EiB,
// the error is ErrSize.
func ParseSize(text string) (int64, error) {
	if strings.Contains(text, ",") {
		return 0, errSizeComma
	}

	match := sizeSyntax.FindStringSubmatch(strings.TrimSpace(text))
	if match == nil {
		return 0, ErrSize
	}
	number, unit := match[1], match[2]

	size, err := humanize.ParseBytes(number + unit)
	isZero := strings.Trim(number, "0.") == ""

	switch {
	case err != nil || size > maxSize:
		return 0, ErrSize
	case isZero:
		return 0, nil
	case unit == "" && size < minBareSize:
		return 0, errSizeUnit
	case thousands.MatchString(number):
		return 0, errSizePoint
	case size == 0:
		return 0, ErrSize // A fraction of a byte must not become 0, which often means that there is no limit.
	}

	return int64(size), nil
}

// ParseRate is like ParseSizeLimit, for bytes per second. The text may end with "/s". It refuses units such as Mb.
func ParseRate(text string) (int64, error) {
	size := strings.TrimSuffix(strings.TrimSpace(text), "/s")
	if bitUnit.MatchString(size) {
		return 0, errRateBits
	}

	return ParseSizeLimit(size)
}

// ParseQuota is like ParseSizeLimit, but refuses 0, which could mean either no space or no limit.
func ParseQuota(text string) (int64, error) {
	if IsUnlimited(text) {
		return 0, nil
	}

	size, err := ParseSize(text)
	if errors.Is(err, ErrSize) || (err == nil && size == 0) {
		return 0, errors.New("want a size above zero, such as 500GiB")
	}
	return size, err
}

// ParseSizeLimit is like ParseSize, for a limit whose value 0 means that there is none. It returns 0 for the words of
// IsUnlimited.
func ParseSizeLimit(text string) (int64, error) {
	if IsUnlimited(text) {
		return 0, nil
	}
	return ParseSize(text)
}

// FormatSize rounds a number of bytes for display, as in "1.5 GiB". It shows a negative number as zero.
func FormatSize(size int64) string {
	return humanize.IBytes(uint64(max(size, 0)))
}

// FormatExactSize formats a number of bytes so that ParseSize returns exactly that number again. Use it for values that
// will be read back from a form or a file.
func FormatExactSize(size int64) string {
	for _, text := range []string{FormatSize(size), humanize.Bytes(uint64(size))} {
		if parsed, err := ParseSize(text); err == nil && parsed == size {
			return text
		}
	}

	return strconv.FormatInt(size, 10) + " B"
}
