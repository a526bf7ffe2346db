package auth

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"regexp"
	"strings"

	"golang.org/x/text/unicode/norm"
)

// maxReadablePart is how many characters of a derived name come from the name at the provider.
const maxReadablePart = 48

var (
	derivedSuffix     = regexp.MustCompile(`(?i)--[0-9a-f]{10}$`)
	accents           = regexp.MustCompile(`\p{Mn}`)
	invalidCharacters = regexp.MustCompile(`[^a-z0-9._@]+`)
)

// DeriveName returns an account name for a provider's user whose own name Pier can't use. The result is a simplified
// name with a suffix that depends on the user's permanent ID, so that "jürgen" can't become the user "jurgen".
func DeriveName(name, id string) string {
	readable := accents.ReplaceAllString(norm.NFD.String(strings.ToLower(name)), "")
	readable = invalidCharacters.ReplaceAllString(readable, "-")
	readable = readable[:min(len(readable), maxReadablePart)]
	readable = strings.Trim(readable, "._@-")

	sum := sha256.Sum256([]byte(id))
	return fmt.Sprintf("%s--%x", cmp.Or(readable, "user"), sum[:5])
}

// IsDerivedName reports whether a name looks like a result of DeriveName. Owners and users can't choose such a name.
func IsDerivedName(name string) bool { return derivedSuffix.MatchString(name) }

// accountNameOf returns the name in Pier of a user whom a provider has authenticated.
func (p *Permissions) accountNameOf(user Caller) string {
	if name, isBound := p.bound[externalUser{user.Provider, user.ExternalID}]; isBound {
		return name
	}

	// A derived account stays the user's after the robot is gone. Otherwise an owner could get a user out of a disabled
	// account by removing the robot.
	derived := DeriveName(user.Name, user.ExternalID)
	isHeldByRobot := p.principals[user.Name].Namespace != "" || p.logins[user.Name] != ""
	if isHeldByRobot || p.principals[derived].Provider == user.Provider {
		return derived
	}
	return user.Name
}

// findForLogin is like Find, but ignores the robots of namespaces, which must not hide a directory's users.
func (p *Permissions) findForLogin(name string) (Principal, bool) {
	principal, exists := p.principals[name]
	if principal.Namespace != "" {
		return Principal{}, false
	}
	return principal, exists
}
