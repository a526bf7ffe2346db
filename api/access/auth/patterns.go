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
	// grants holds the grants whose patterns end at this node.
	grants []Grant
	// exact holds the children for segments without a wildcard.
	exact map[string]*patterns
	// globs holds the children for segments that contain "*", keyed by the literal text before the first "*".
	globs map[string][]glob
	// headLengths holds the distinct lengths of the keys in globs.
	headLengths []int
	// deep is the child for the segment "**".
	deep *patterns
	// loops is true if this node stands for "**", and so can consume any number of segments.
	loops bool
}

// glob is an edge of the tree whose segment contains a wildcard, such as "team-*".
type glob struct {
	text string
	next *patterns
}

func (p *patterns) add(grant Grant) {
	node := p
	for segment := range strings.SplitSeq(grant.Pattern, "/") {
		node = node.child(segment)
	}

	node.grants = append(node.grants, grant)
}

// child returns the child node for one segment of a pattern, creating the node if necessary.
func (p *patterns) child(segment string) *patterns {
	if segment == Everything {
		if p.deep == nil {
			p.deep = &patterns{loops: true}
		}
		return p.deep
	}

	if strings.Contains(segment, "*") {
		return p.globChild(segment)
	}

	if p.exact == nil {
		p.exact = make(map[string]*patterns)
	}
	if p.exact[segment] == nil {
		p.exact[segment] = &patterns{}
	}

	return p.exact[segment]
}

func (p *patterns) globChild(segment string) *patterns {
	head, _, _ := strings.Cut(segment, "*")
	for _, existing := range p.globs[head] {
		if existing.text == segment {
			return existing.next
		}
	}

	if p.globs == nil {
		p.globs = make(map[string][]glob)
	}

	next := &patterns{}
	p.globs[head] = append(p.globs[head], glob{text: segment, next: next})
	if !slices.Contains(p.headLengths, len(head)) {
		p.headLengths = append(p.headLengths, len(head))
	}

	return next
}

// step appends the nodes that are reached from p by consuming one segment of a repository name. Every node has a single
// parent, so no node is appended twice.
func (p *patterns) step(reached []*patterns, segment string) []*patterns {
	if p.loops {
		reached = append(reached, p)
	}
	if next := p.exact[segment]; next != nil {
		reached = append(reached, next)
	}

	// Try only the globs whose literal start is a prefix of the segment.
	for _, i := range p.headLengths {
		if i > len(segment) {
			continue
		}

		for _, g := range p.globs[segment[:i]] {
			if pattern.MatchSegment(g.text[i:], segment[i:]) {
				reached = append(reached, g.next)
			}
		}
	}

	return reached
}

// match returns a grant that confers the wanted permission on a repository. It follows all matching branches at once
// instead of backtracking, so the cost of each segment is bounded by the size of the tree.
func (p *patterns) match(repo string, want Right) (Grant, bool) {
	// These buffers keep both sets of nodes on the stack in most cases.
	var currentBuf, nextBuf [16]*patterns
	current := append(currentBuf[:0], p)
	next := nextBuf[:0]

	for rest, more := repo, true; more; {
		var segment string
		segment, rest, more = strings.Cut(rest, "/")

		// A "**" can match zero segments, so its node joins current while the loop is running.
		for i := 0; i < len(current); i++ {
			node := current[i]
			if node.deep != nil && !slices.Contains(current, node.deep) {
				current = append(current, node.deep)
			}
			next = node.step(next, segment)
		}

		current, next = next, current[:0]
	}

	for _, node := range current {
		for _, grant := range node.grants {
			if grant.Right.Includes(want) {
				return grant, true
			}
		}
	}

	return Grant{}, false
}

// hasGrant reports whether a grant whose pattern ends at this node confers the wanted permission.
func (p *patterns) hasGrant(want Right) bool {
	return slices.ContainsFunc(p.grants, func(g Grant) bool { return g.Right.Includes(want) })
}

// hasGrantBelow is like hasGrant, but searches the whole subtree. p may be nil.
func (p *patterns) hasGrantBelow(want Right) bool {
	if p == nil {
		return false
	}

	for _, next := range p.exact {
		if next.hasGrantBelow(want) {
			return true
		}
	}

	for _, globs := range p.globs {
		if slices.ContainsFunc(globs, func(g glob) bool { return g.next.hasGrantBelow(want) }) {
			return true
		}
	}

	return p.hasGrant(want) || p.deep.hasGrantBelow(want)
}

// prefixes appends the literal prefixes of the repository names that this subtree can match. path is the text that
// leads from the root to this node.
func (p *patterns) prefixes(result []string, path string, want Right) []string {
	if p.hasGrant(want) {
		result = append(result, strings.TrimSuffix(path, "/"))
	}
	if p.deep.hasGrantBelow(want) {
		result = append(result, path)
	}

	for head, globs := range p.globs {
		if slices.ContainsFunc(globs, func(g glob) bool { return g.next.hasGrantBelow(want) }) {
			result = append(result, path+head)
		}
	}
	for segment, next := range p.exact {
		result = next.prefixes(result, path+segment+"/", want)
	}

	return result
}
