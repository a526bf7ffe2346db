package pattern

import (
	"fmt"
	"slices"
	"strings"
)

// TagList is a list of tag patterns in a policy. It matches the tags that any of its selectors matches.
//
// The lists of several policies can be concatenated. An exclusion, such as !latest, then still affects only the list in
// which it was written, because such a list forms a single selector.
type TagList []TagSelector

// TagSelector is either one glob, or a group of globs and exclusions that were written together.
type TagSelector struct {
	glob  string
	group []tagListTerm // nil for a single glob
}

// tagListTerm is one entry of a group.
type tagListTerm struct {
	glob        string
	isExclusion bool
}

// IsExclusion reports whether a term of a list, as users write it, excludes tags.
func IsExclusion(term string) bool { return strings.HasPrefix(term, "!") }

// NewTagList returns the list that a user has written, such as "*", "!latest". It doesn't validate the globs.
func NewTagList(terms ...string) TagList {
	if terms == nil {
		return nil
	}
	if slices.ContainsFunc(terms, IsExclusion) {
		return TagList{newGroup(terms)}
	}

	list := make(TagList, len(terms))
	for i, glob := range terms {
		list[i] = TagSelector{glob: glob}
	}
	return list
}

func newGroup(terms []string) TagSelector {
	group := make([]tagListTerm, len(terms))
	for i, term := range terms {
		group[i].glob, group[i].isExclusion = strings.CutPrefix(term, "!")
	}
	return TagSelector{group: group}
}

// Terms is the inverse of NewTagList. The list must come from one policy.
func (l TagList) Terms() []string {
	var terms []string
	for _, selector := range l {
		terms = append(terms, selector.terms()...)
	}
	return terms
}

// String returns the terms, separated by spaces.
func (l TagList) String() string { return strings.Join(l.Terms(), " ") }

// Match reports whether any selector matches the tag.
func (l TagList) Match(tag string) bool {
	return slices.ContainsFunc(l, func(s TagSelector) bool { return s.Match(tag) })
}

// Equal reports whether two lists have the same selectors in the same order.
func (l TagList) Equal(other TagList) bool { return slices.EqualFunc(l, other, TagSelector.Equal) }

// Contains reports whether the list has the given selector.
func (l TagList) Contains(s TagSelector) bool { return slices.ContainsFunc(l, s.Equal) }

// Union returns the list, followed by the selectors of other that it lacks. It modifies neither list.
func (l TagList) Union(other TagList) TagList {
	if len(l) == 0 && len(other) > 0 {
		return other
	}

	both := slices.Clip(l)
	for _, selector := range other {
		if !l.Contains(selector) {
			both = append(both, selector)
		}
	}
	return both
}

// Globs returns all globs of the list, whether they include tags or exclude them.
func (l TagList) Globs() []string {
	var globs []string
	for _, selector := range l {
		included, excluded := selector.Split()
		globs = append(globs, included...)
		globs = append(globs, excluded...)
	}
	return globs
}

// HasExclusions reports whether any part of the list was written with exclusions.
func (l TagList) HasExclusions() bool { return slices.ContainsFunc(l, TagSelector.isGroup) }

// CheckExclusions returns an error if a part of the list was written with nothing but exclusions.
func (l TagList) CheckExclusions() error {
	for _, selector := range l {
		if included, _ := selector.Split(); len(included) == 0 {
			return fmt.Errorf("the list %.80q has only exclusions, so it matches no tag; add the pattern * to match "+
				"all other tags", selector)
		}
	}
	return nil
}

// Covers reports whether the list is certain to match every tag that required matches. See CoversTags for the cases
// that it recognizes.
func (l TagList) Covers(required TagList) bool {
	for _, narrow := range required {
		if !slices.ContainsFunc(l, func(broad TagSelector) bool { return broad.covers(narrow) }) {
			return false
		}
	}
	return true
}

func (s TagSelector) isGroup() bool { return s.group != nil }

// Match reports whether one of the selector's globs matches the tag, and none of its exclusions.
func (s TagSelector) Match(tag string) bool {
	if !s.isGroup() {
		return MatchTag(tag, s.glob)
	}

	included, excluded := s.Split()
	return MatchTag(tag, included...) && !MatchTag(tag, excluded...)
}

// Split returns the globs with which the selector includes tags, and those with which it excludes tags.
func (s TagSelector) Split() (included, excluded []string) {
	if !s.isGroup() {
		return []string{s.glob}, nil
	}

	for _, term := range s.group {
		if term.isExclusion {
			excluded = append(excluded, term.glob)
		} else {
			included = append(included, term.glob)
		}
	}
	return included, excluded
}

// Equal reports whether two selectors were written in the same way.
func (s TagSelector) Equal(other TagSelector) bool {
	return s.glob == other.glob && slices.Equal(s.group, other.group)
}

// String returns the selector as users write it, with spaces between its terms.
func (s TagSelector) String() string { return strings.Join(s.terms(), " ") }

func (s TagSelector) terms() []string {
	if IsExclusion(s.glob) {
		// Version 0.1.0 accepted such a glob, which matches nothing. It must not turn into an exclusion.
		return []string{`\` + s.glob}
	}
	if !s.isGroup() {
		return []string{s.glob}
	}

	terms := make([]string, len(s.group))
	for i, term := range s.group {
		terms[i] = term.glob
		if term.isExclusion {
			terms[i] = "!" + term.glob
		}
	}
	return terms
}

// covers is CoversTags for selectors. Unless narrow is a literal tag, it must exclude whatever s excludes.
func (s TagSelector) covers(narrow TagSelector) bool {
	if isLiteral := !narrow.isGroup() && narrow.glob == TagPrefix(narrow.glob); isLiteral {
		return s.Match(narrow.glob)
	}

	included, excluded := s.Split()
	narrowIncluded, narrowExcluded := narrow.Split()
	return CoversAll(included, narrowIncluded) && CoversAll(narrowExcluded, excluded)
}
