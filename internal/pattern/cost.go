package pattern

import (
	"fmt"
	"strings"
)

// CheckCost returns an error if matching a name against all of the patterns would take too long.
func CheckCost(patterns ...string) error {
	var total, floating int
	for _, text := range patterns {
		_, afterWildcard, _ := strings.Cut(strings.TrimRight(text, "*"), "*")
		total += len(text)
		floating += len(afterWildcard)
	}

	switch {
	case total > maxTotalSize:
		return fmt.Errorf("the patterns have %d characters in total, and the limit is %d; use fewer patterns",
			total, maxTotalSize)
	case floating > maxFloatingSize:
		return fmt.Errorf("in these patterns, %d characters follow a *, and the limit is %d; "+
			"prefer patterns that end with their only *, such as release-*", floating, maxFloatingSize)
	}
	return nil
}

// CheckShallow returns an error unless an owner may use the pattern in a grant or a policy.
func (p Pattern) CheckShallow() error {
	if strings.Contains(string(p), All+"/") {
		return fmt.Errorf("pattern %q: owners may use ** only at the end; use * for a single segment", p)
	}
	if strings.Count(string(p), "/") >= maxSegments {
		return fmt.Errorf("pattern %q: owners may use at most %d segments; end it earlier with /**", p, maxSegments)
	}
	return nil
}

// Wildcards counts the characters * in the pattern, apart from a final **.
func (p Pattern) Wildcards() int {
	return strings.Count(strings.TrimSuffix(string(p), All), "*")
}
