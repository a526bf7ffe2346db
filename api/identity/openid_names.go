package identity

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"regexp"
	"strings"

	"golang.org/x/text/unicode/norm"

	"pier/api/auth"
)

// maxReadablePart is how many characters of a derived name come from the name at the provider.
const maxReadablePart = 48

var (
	derivedSuffix     = regexp.MustCompile(`--[0-9a-f]{10}$`)
	accents           = regexp.MustCompile(`\p{Mn}`)
	invalidCharacters = regexp.MustCompile(`[^a-z0-9._@]+`)
)

// accountName returns the name in Pier for a user who has the given name and permanent ID at an OpenID provider.
//
// A valid name is only lowercased. Any other name is simplified, and gets a suffix that depends on the ID, so that
// "jürgen" can't become the user "jurgen". A name that already has such a suffix gets another one, because users who
// choose their own name could otherwise claim the derived name of someone else.
func accountName(name, id string) string {
	lower := strings.ToLower(name)

	// The original is validated, because strings.ToLower maps some non-ASCII letters to ASCII ones.
	if auth.CheckName(name) == nil && !derivedSuffix.MatchString(lower) {
		return lower
	}

	readable := accents.ReplaceAllString(norm.NFD.String(lower), "")
	readable = invalidCharacters.ReplaceAllString(readable, "-")
	readable = readable[:min(len(readable), maxReadablePart)]
	readable = strings.Trim(readable, "._@-")

	sum := sha256.Sum256([]byte(id))
	return fmt.Sprintf("%s--%x", cmp.Or(readable, "user"), sum[:5])
}
