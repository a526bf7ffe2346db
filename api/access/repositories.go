package access

import (
	"context"
	"strings"

	"pier/fsm"
)

// namesRead is how many names EachRepository reads at a time.
const namesRead = 1000

// EachRepository calls fn for each repository that matches pattern and that the caller may pull, in the order of names.
// It begins with the first name greater than after, and stops when fn returns false. It reads only names that a grant
// can match, so hidden repositories cost nothing.
func (s *Session) EachRepository(
	ctx context.Context, pattern, after string, fn func(fsm.Repo) (next bool, err error),
) error {
	begin, _ := strings.CutSuffix(pattern, "**")
	for _, prefix := range s.PullPrefixes() {
		if strings.HasPrefix(begin, prefix) {
			prefix = begin
		}
		position, within := strings.CutPrefix(after, prefix)
		if !strings.HasPrefix(prefix, begin) || !within && after > prefix {
			continue
		}
		if !within {
			position = ""
		}
		for more := true; more && ctx.Err() == nil; {
			var found []fsm.Repo
			var err error
			if found, more, err = s.control.state.Repositories(prefix, position, namesRead); err != nil {
				return err
			}
			for _, name := range found {
				position = strings.TrimPrefix(string(name), prefix)
				if string(name) <= after || !Matches(pattern, name) || !s.MayPull(name) {
					continue
				}
				if next, err := fn(name); err != nil || !next {
					return err
				}
			}
		}
	}
	return ctx.Err()
}

// Matches reports whether a repository matches a pattern: NAME, PREFIX**, or empty for all.
func Matches(pattern string, r fsm.Repo) bool {
	prefix, all := strings.CutSuffix(pattern, "**")
	return pattern == "" || string(r) == pattern || all && strings.HasPrefix(string(r), prefix)
}

// HidesTag reports whether lists must leave out a tag, because its name has the digest of a deleted or replaced image,
// and the caller may not push. The caller can still pull the tag, to verify an image that it knows by digest.
func (s *Session) HidesTag(repo fsm.Repo, t fsm.Tag) bool {
	return strings.HasPrefix(string(t), "sha") && !s.MayPush(repo) && s.control.state.NamesUntagged(repo, t)
}
