package auth

import (
	"fmt"
	"strings"
)

const (
	maxName = 64
	// groupPrefix distinguishes a group from a user or robot in the subject of a grant.
	groupPrefix = "group:"
)

// GroupSubject returns the subject by which grants refer to a group, such as "group:developers".
func GroupSubject(group string) string { return groupPrefix + group }

// checkSubject validates the subject of a grant: an account name, "group:NAME", "authenticated" or "anonymous".
func checkSubject(s string) error {
	if IsEverybody(s) {
		return nil
	}
	return CheckName(strings.TrimPrefix(s, groupPrefix))
}

// CheckName returns an error if the name of a user, robot or group is invalid or reserved. A valid name has 1 to 64
// ASCII letters, digits and characters from "._@-", and starts with a letter or digit. In particular it has no colon,
// which separates the name from the password in HTTP Basic credentials.
func CheckName(name string) error {
	if name == "" || len(name) > maxName {
		return fmt.Errorf("name %.80q: want 1 to %d letters, digits and . _ @ -", name, maxName)
	}

	if IsEverybody(strings.ToLower(name)) || strings.EqualFold(name, string(KindOperator)) {
		return fmt.Errorf("name %q is reserved", name)
	}

	for i, c := range name {
		allowed := isAlphanumeric(c) || (i > 0 && strings.ContainsRune("._@-", c))
		if !allowed {
			return fmt.Errorf(
				"name %.80q: use only letters, digits and . _ @ -, and begin with a letter or a digit", name)
		}
	}

	return nil
}

func isAlphanumeric(c rune) bool {
	return ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') || ('0' <= c && c <= '9')
}
