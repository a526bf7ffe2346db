package request

import "net/url"

// Unescape decodes the percent signs in a name that can't have any, also if a client has escaped it twice. It leaves
// invalid escapes as they are.
func Unescape(s string) string {
	for range 2 {
		if plain, err := url.PathUnescape(s); err == nil {
			s = plain
		}
	}
	return s
}
