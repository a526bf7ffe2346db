package pattern

import (
	"fmt"
	"regexp"
	"strings"
)

// Namespace is a prefix of repository names that a team can own, such as "payments" or "retail/web". It contains the
// repositories that match PREFIX/**, which doesn't include a repository that is named like the prefix itself.
//
// The empty Namespace stands for the whole registry. It contains everything, and only administrators manage it.
type Namespace string

// nameSegment matches one path segment of a repository name, as the OCI Distribution Specification defines it.
var nameSegment = regexp.MustCompile(`^[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*$`)

// ParseNamespace parses a namespace that is written as PREFIX or PREFIX/**. It returns an error for the empty string,
// and for a prefix with which no repository name can begin.
func ParseNamespace(text string) (Namespace, error) {
	prefix := strings.TrimSuffix(text, "/"+All)
	if len(prefix)+len("/a") > maxLength {
		return "", fmt.Errorf("namespace %.80q is too long to contain a repository", text)
	}

	for segment := range strings.SplitSeq(prefix, "/") {
		if !nameSegment.MatchString(segment) {
			return "", fmt.Errorf("namespace %q: want the first segments of a repository name, such as payments", text)
		}
	}

	return Namespace(prefix), nil
}

// Namespace returns the namespace that a pattern of the form PREFIX/** selects. It returns false for other patterns.
func (p Pattern) Namespace() (Namespace, bool) {
	if !strings.HasSuffix(string(p), "/"+All) {
		return "", false
	}

	namespace, err := ParseNamespace(string(p))
	return namespace, err == nil
}

// TopLevel returns the outermost namespace that can contain a namespace, or a pattern that lies within one.
func TopLevel(text string) Namespace {
	first, _, _ := strings.Cut(text, "/")
	return Namespace(first)
}

// Pattern returns the pattern that matches exactly the repositories in the namespace.
func (n Namespace) Pattern() Pattern {
	if n == "" {
		return All
	}
	return Pattern(n + "/" + All)
}

// Contains reports whether a repository name, or every name that a pattern can match, lies within the namespace.
func (n Namespace) Contains(nameOrPattern string) bool {
	if n == "" {
		return true
	}

	rest, ok := strings.CutPrefix(nameOrPattern, string(n))
	return ok && len(rest) > 1 && rest[0] == '/'
}

// Overlaps reports whether a repository can lie in both namespaces.
func (n Namespace) Overlaps(other Namespace) bool { return n.Includes(other) || other.Includes(n) }

// CheckWithin returns an error if a repository name or a pattern reaches outside the namespace.
func (n Namespace) CheckWithin(patterns ...string) error {
	for _, text := range patterns {
		if n != "" && text == string(n) {
			return fmt.Errorf("%q names a single repository, and so reaches outside the namespace; write %s",
				text, n.Pattern())
		}
		if !n.Contains(text) {
			return fmt.Errorf("%.255q reaches outside the namespace %s; stay within %s, or ask an administrator",
				text, n, n.Pattern())
		}
	}
	return nil
}

// Includes reports whether other is the same namespace as n, or is nested in n.
func (n Namespace) Includes(other Namespace) bool {
	return n == other || n.Contains(string(other))
}

// CheckName returns an error unless a robot, trust rule or webhook of the namespace may have the given name. These
// names are shared by the whole registry, so each namespace is limited to those that begin with its NamePrefix.
func (n Namespace) CheckName(name string) error {
	if !strings.HasPrefix(name, n.NamePrefix()) {
		return fmt.Errorf("names in the namespace %s must begin with %q; use %q", n, n.NamePrefix(), n.NamePrefix()+name)
	}
	return nil
}

// NamePrefix returns the text with which the names of the namespace's objects begin, such as "retail-web-" for the
// namespace retail/web. It is empty for the whole registry.
func (n Namespace) NamePrefix() string {
	if n == "" {
		return ""
	}
	return strings.ReplaceAll(string(n), "/", "-") + "-"
}

// Innermost returns the longest of a map's namespaces that contains a repository, or all repositories whose names begin
// with the given text. It returns the empty namespace if there is none.
func Innermost[V any](namespaces map[Namespace]V, name string) Namespace {
	for {
		name = name[:max(strings.LastIndexByte(name, '/'), 0)]
		if _, found := namespaces[Namespace(name)]; found || name == "" {
			return Namespace(name)
		}
	}
}
