package auth

import (
	"errors"
	"fmt"
	"strings"

	"pier/internal/pattern"
)

// ErrTrustOverrides refuses a trust rule that would let an owner forge ID tokens, even after leaving the team.
var ErrTrustOverrides = errors.New(
	"a trust rule with its own keys, its own CA or plain HTTP needs an administrator; ask one to add or change it")

// CheckOwnersGrant returns an error if owners may not grant a permission to a subject. mayPublish says whether the
// administrators let owners make images public.
func CheckOwnersGrant(subject, right string, mayPublish bool) error {
	switch {
	case subject != Anonymous:
		return nil
	case right != Pull.String():
		return fmt.Errorf("only administrators may grant %s to anonymous", right)
	case !mayPublish:
		return errors.New(
			"owners may not make images public; an administrator can allow it with `pier access limits --public`")
	}
	return nil
}

// CheckRobotName returns an error unless a name has the form that the robots of a namespace must use.
func CheckRobotName(namespace pattern.Namespace, name string) error {
	if err := namespace.CheckName(name); err != nil {
		return err
	}

	// A provider's user whose name a robot has taken gets a derived name, so that name must stay available.
	if IsDerivedName(name) {
		return fmt.Errorf("name %q: an ending of -- and ten hex digits is reserved for users; choose another", name)
	}

	// OpenID providers can't be searched, so the usual forms of their users' names are reserved.
	if strings.ContainsAny(strings.TrimPrefix(name, namespace.NamePrefix()), ".@") {
		return fmt.Errorf("name %q: . and @ are reserved for users; use letters, digits, - and _", name)
	}

	return nil
}
