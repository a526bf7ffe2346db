package sso

import (
	"strings"
	"testing"

	"pier/api/access/auth"
)

func TestOpenIDNamesBecomeValidAccountNames(t *testing.T) {
	const suffix = "--6b86b273ff" // The SHA-256 hash of "1" begins with these digits.

	for name, want := range map[string]string{
		"Ann@example.org":        "ann@example.org",
		"Doe,J.,IT_R&D":          "doe-j.-it_r-d" + suffix,
		"pat.o'neil@example.org": "pat.o-neil@example.org" + suffix,
		"jürgen":                 "jurgen" + suffix,
		"김민준":                    "user" + suffix,
		"\u212aim":               "kim" + suffix, // The name begins with the Kelvin sign.
		"group:admins":           "group-admins" + suffix,
		" root":                  "root" + suffix,
		"Anonymous":              "anonymous" + suffix,
		"jurgen--D4735E3A26":     "jurgen-d4735e3a26" + suffix,
		strings.Repeat("a", 65):  strings.Repeat("a", 48) + suffix,
	} {
		got := accountName(name, "1")
		if got != want {
			t.Errorf("accountName(%q) = %q, want %q", name, got, want)
		}
		if err := auth.CheckName(got); err != nil {
			t.Errorf("the account name %q is invalid: %v", got, err)
		}
	}
}
