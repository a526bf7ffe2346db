// Package units parses and formats the sizes, durations and dates that users type, so that flags, configuration files,
// web forms and the admin API all accept the same notation. Start with ParseSize and ParseDuration.
package units

import (
	"errors"
	"strconv"

	"github.com/dustin/go-humanize"
)

// maxSize is far above any real size, and low enough that adding a real size to it can't overflow.
const maxSize = 1 << 62

// ErrSize means that a string is not a valid size. The caller adds the name of the setting.
var ErrSize = errors.New("want a size such as 50MiB or 2TB")

// ParseSize returns the number of bytes in a size such as 500GiB, "1.5 TB" or 4096. It returns ErrSize for any other
// text, including negative sizes and those above 4 EiB.
func ParseSize(text string) (int64, error) {
	size, err := humanize.ParseBytes(text)
	if err != nil || size > maxSize {
		return 0, ErrSize
	}

	return int64(size), nil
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
		if parsed, _ := ParseSize(text); parsed == size {
			return text
		}
	}

	return strconv.FormatInt(size, 10) + " B"
}
