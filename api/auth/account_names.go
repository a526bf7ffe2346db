package auth

import (
	"fmt"
	"strings"
)

const (
	maxName     = 64
	groupPrefix = "group:" // of a group's subject
)

// GroupSubject returns the subject for a group's grants.
func GroupSubject(group string) string { return groupPrefix + group }

// checkSubject accepts a name, group:NAME, authenticated or anonymous.
func checkSubject(s string) error {
	if isEverybody(s) {
		return nil
	}
	return CheckName(strings.TrimPrefix(s, groupPrefix))
}

// CheckName checks the name of a user, robot or group: 1 to 64 letters, digits and . _ @ - that begin with a letter
// or a digit. A colon would end the name in HTTP Basic credentials.
func CheckName(s string) error {
	bad := func(i int, c byte) bool {
		alnum := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
		return !alnum && (i == 0 || strings.IndexByte("._@-", c) < 0)
	}
	if s == "" || len(s) > maxName {
		return fmt.Errorf("name %.80q: want 1 to %d letters, digits and . _ @ -", s, maxName)
	}
	if isEverybody(strings.ToLower(s)) || strings.EqualFold(s, string(KindOperator)) {
		return fmt.Errorf("name %q is reserved", s)
	}
	for i := range len(s) {
		if bad(i, s[i]) {
			return fmt.Errorf("name %.80q: use only letters, digits and . _ @ -, and begin with a letter or a digit", s)
		}
	}
	return nil
}
