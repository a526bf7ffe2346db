package request

import "net/url"

// Unescape undoes up to two rounds of percent-encoding, because some clients escape names twice. Use it only for values
// that can't contain a literal percent sign. A string with an invalid escape is returned unchanged.
func Unescape(s string) string {
	for range 2 {
		if plain, err := url.PathUnescape(s); err == nil {
			s = plain
		}
	}
	return s
}
