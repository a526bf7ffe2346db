package auth

import (
	"slices"
	"strings"

	"pier/internal/pattern"
)

// patterns holds one subject's grants as a tree of path segments, so that the cost of a decision depends on the length
// of the repository's name and not on the number of grants. The tree is only an index: it must agree with
// pattern.Pattern.Match, which FuzzPattern checks.
type patterns struct {
	grants []Grant // patterns that end here
	exact  map[string]*patterns
	globs  map[string][]glob // segments with a *, by the text before it
	head   int               // length of the longest key of globs
	deep   *patterns         // the node after a **
	loops  bool              // this node follows a ** and matches any segment
}

type glob struct {
	text string
	next *patterns
}

func (p *patterns) add(g Grant) {
	at := p
	for segment := range strings.SplitSeq(g.Pattern, "/") {
		at = at.child(segment)
	}
	at.grants = append(at.grants, g)
}

func (p *patterns) child(segment string) *patterns {
	switch {
	case segment == Everything:
		if p.deep == nil {
			p.deep = &patterns{loops: true}
		}
		return p.deep
	case strings.Contains(segment, "*"):
		return p.glob(segment)
	}
	if p.exact == nil {
		p.exact = make(map[string]*patterns)
	}
	next, ok := p.exact[segment]
	if !ok {
		next = &patterns{}
		p.exact[segment] = next
	}
	return next
}

func (p *patterns) glob(segment string) *patterns {
	head, _, _ := strings.Cut(segment, "*")
	alike := p.globs[head]
	if i := slices.IndexFunc(alike, func(g glob) bool { return g.text == segment }); i >= 0 {
		return alike[i].next
	}
	if p.globs == nil {
		p.globs = make(map[string][]glob)
	}
	next := &patterns{}
	p.globs[head] = append(alike, glob{segment, next})
	p.head = max(p.head, len(head))
	return next
}

// step adds the nodes that a segment leads to. Each node has one parent, so none is added twice.
func (p *patterns) step(to []*patterns, segment string) []*patterns {
	if p.loops {
		to = append(to, p)
	}
	if next := p.exact[segment]; next != nil {
		to = append(to, next)
	}
	if p.globs == nil {
		return to
	}
	for i := range min(p.head, len(segment)) + 1 { // only the globs that begin like the segment
		for _, g := range p.globs[segment[:i]] {
			if pattern.MatchSegment(g.text[i:], segment[i:]) {
				to = append(to, g.next)
			}
		}
	}
	return to
}

// match returns a grant of want on the repository. It follows all matching nodes at once, so the cost is bounded by
// the size of the tree.
func (p *patterns) match(repo string, want Right) (Grant, bool) {
	var a, b [16]*patterns // on the stack in most cases
	now, next := append(a[:0], p), b[:0]
	for rest, more := repo, true; more; {
		var segment string
		segment, rest, more = strings.Cut(rest, "/")
		next = next[:0]
		for i := 0; i < len(now); i++ { // now grows in the loop, because a ** can match nothing
			if deep := now[i].deep; deep != nil && !slices.Contains(now, deep) {
				now = append(now, deep)
			}
			next = now[i].step(next, segment)
		}
		now, next = next, now
	}
	for _, at := range now {
		for _, g := range at.grants {
			if g.Right.includes(want) {
				return g, true
			}
		}
	}
	return Grant{}, false
}

// prefixes adds the prefixes of the names that the patterns can match. at is the path to this node.
func (p *patterns) prefixes(to []string, at string, want Right) []string {
	if p.deep != nil || slices.ContainsFunc(p.grants, func(g Grant) bool { return g.Right.includes(want) }) {
		to = append(to, strings.TrimSuffix(at, "/"))
	}
	for head := range p.globs {
		to = append(to, at+head)
	}
	for segment, next := range p.exact {
		to = next.prefixes(to, at+segment+"/", want)
	}
	return to
}
