package httpguard

import (
	"slices"

	"pier/api/apierr"
	"pier/internal/model"
	"pier/internal/pattern"
)

var errNotManager error = apierr.New(403, apierr.Denied,
	"this operation needs the admin permission on **, or the owner permission on a namespace")

// Namespaces returns the sorted namespaces on which the caller has been granted the owner permission.
func (s *Session) Namespaces() []pattern.Namespace {
	if s.snapshot == nil {
		return nil
	}
	return s.snapshot.Permissions.Namespaces(s.caller)
}

// Owns reports whether the caller may manage what belongs to a namespace. Use it to filter lists. Changes call ActIn.
func (s *Session) Owns(namespace pattern.Namespace) bool {
	if s.snapshot == nil {
		return s.IsOperator()
	}
	return s.snapshot.Permissions.Owns(s.caller, namespace)
}

// Manages reports whether the caller is an administrator, or owns a namespace that contains a repository or pattern.
func (s *Session) Manages(nameOrPattern string) bool {
	contains := func(namespace pattern.Namespace) bool { return namespace.Contains(nameOrPattern) }
	return s.IsAdmin() || slices.ContainsFunc(s.Namespaces(), contains)
}

// ActIn declares that the request changes something that belongs to a namespace, or to the administrators if the
// namespace is empty. From then on, any change made through the session requires that the caller still owns the
// namespace, and the audit log shows the change to its owners. The errors are those of Also.
func (s *Session) ActIn(namespace pattern.Namespace) error {
	required := Permission{Need: Manage, owned: namespace}
	if namespace == "" {
		required = Permission{Need: Admin}
	}

	if err := s.require(required); err != nil {
		return err
	}

	s.Request.Object.Namespace = string(namespace)
	return nil
}

// ChooseNamespace decides to which namespace a new object belongs, and calls ActIn with it. requested is the namespace
// that the request names, if any, and patterns are the repositories or patterns that the object refers to.
//
// If the request names no namespace, an administrator's object belongs to none, and an owner's object belongs to the
// outermost of their namespaces that contains all the patterns. The error is an *apierr.Error with status 403 if a
// pattern lies outside the namespace, and with status 400 if the choice is ambiguous.
func (s *Session) ChooseNamespace(requested string, patterns ...string) (pattern.Namespace, error) {
	var namespace pattern.Namespace
	var err error

	switch {
	case requested != "":
		namespace, err = pattern.ParseNamespace(requested)
		if err != nil {
			return "", model.Blame("namespace", apierr.New(400, apierr.Invalid, "%v", err))
		}
	case !s.IsAdmin():
		namespace, err = s.inferNamespace(patterns)
		if err != nil {
			return "", err
		}
	}

	if err := s.ActIn(namespace); err != nil {
		return "", err
	}
	return namespace, CheckWithin(namespace, patterns...)
}

func (s *Session) inferNamespace(patterns []string) (pattern.Namespace, error) {
	var chosen pattern.Namespace
	refusal := errNotManager

	// A namespace sorts before those that are nested in it, so the first match is the outermost.
	for _, namespace := range s.Namespaces() {
		if err := CheckWithin(namespace, patterns...); err != nil {
			refusal = err
			continue
		}

		if chosen == "" {
			chosen = namespace
		} else if !chosen.Includes(namespace) {
			return "", model.Blamef("namespace", apierr.New(400, apierr.Invalid,
				"you own both %s and %s; choose one with --namespace", chosen, namespace),
				"you own both %s and %s; choose one", chosen, namespace)
		}
	}

	if chosen == "" {
		return "", refusal
	}
	return chosen, nil
}

// CheckWithin returns an *apierr.Error with status 403 if a repository or pattern reaches outside a namespace.
func CheckWithin(namespace pattern.Namespace, patterns ...string) error {
	if err := namespace.CheckWithin(patterns...); err != nil {
		return model.Blame("pattern", apierr.New(403, apierr.Denied, "%v", err))
	}
	return nil
}
