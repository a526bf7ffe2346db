package pattern

import "strings"

// Narrow returns patterns that together match exactly those repositories of the namespace that p matches. The
// pattern must be one that ParseStrict accepts.
func (n Namespace) Narrow(p Pattern) []Pattern {
	if n == "" {
		return []Pattern{p}
	}

	var narrowed []Pattern
	segments := strings.Split(string(p), "/")
	for i, segment := range segments {
		// The namespace can end before this segment or, if the segment is **, in the middle of what it matches.
		endsBefore := i > 0 && Pattern(strings.Join(segments[:i], "/")).Match(string(n))
		endsWithin := segment == All && Pattern(strings.Join(segments[:i+1], "/")).Match(string(n))
		if endsBefore || endsWithin {
			narrowed = append(narrowed, Pattern(string(n)+"/"+strings.Join(segments[i:], "/")))
		}
	}
	return narrowed
}
