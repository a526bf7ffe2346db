package sso

import (
	"strings"

	"pier/api/access/auth"
)

// accountName returns the name in Pier for a user who has the given name and permanent ID at an OpenID provider.
//
// A valid name is only lowercased, and any other is replaced by a derived name. So is a name that already looks
// derived, because users who choose their own name could otherwise claim the derived name of someone else.
func accountName(name, id string) string {
	// The original is validated, because strings.ToLower maps some non-ASCII letters to ASCII ones.
	if auth.CheckName(name) == nil && !auth.IsDerivedName(name) {
		return strings.ToLower(name)
	}
	return auth.DeriveName(name, id)
}
