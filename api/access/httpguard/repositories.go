package httpguard

import (
	"cmp"
	"context"
	"strings"

	"pier/api/apierr"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// EachRepository calls visit for each repository that matches a pattern and that the caller may pull, sorted by name.
// It begins with the first name greater than after, and stops when visit returns false. It reads only names that a
// grant can match, so hidden repositories cost nothing.
//
// EachRepository returns an error if the pattern is invalid, visit fails, the state can't be read, or ctx is done.
func (s *Session) EachRepository(
	ctx context.Context, patternText, after string, visit func(oci.Repo) (next bool, err error),
) error {
	selected, err := ParsePattern(patternText)
	if err != nil {
		return err
	}

	for _, granted := range s.PullPrefixes() {
		prefix, position, ok := searchRange(granted, selected.Prefix(), after)
		if !ok {
			continue
		}

		candidates := s.control.state.AllRepositories(prefix, position)
		if selected.IsLiteral() {
			candidates = s.control.state.RepositoryNamed(prefix)
		}

		for name, err := range candidates {
			if err != nil {
				return err
			}
			if err := ctx.Err(); err != nil {
				return err
			}

			if string(name) <= after || !selected.Match(string(name)) || !s.MayPull(name) {
				continue
			}

			if next, err := visit(name); err != nil || !next {
				return err
			}
		}
	}

	return ctx.Err()
}

// searchRange computes the arguments for State.AllRepositories. They select the names that have both granted and
// requested as prefixes, and that sort later than after. ok is false if no such name can exist.
func searchRange(granted, requested, after string) (prefix, position string, ok bool) {
	switch {
	case strings.HasPrefix(requested, granted):
		prefix = requested
	case strings.HasPrefix(granted, requested):
		prefix = granted
	default:
		return "", "", false
	}

	if position, within := strings.CutPrefix(after, prefix); within {
		return prefix, position, true
	}

	return prefix, "", after < prefix
}

// ParsePattern parses the repository pattern of a request. An empty pattern selects all repositories. The error is an
// *apierr.Error with status 400.
func ParsePattern(text string) (pattern.Pattern, error) {
	parsed, err := pattern.Parse(cmp.Or(text, pattern.All))
	if err != nil {
		return "", model.Blame("pattern", apierr.New(400, apierr.Invalid, "%v", err))
	}

	return parsed, nil
}

// SeesInUse reports whether the caller may learn which images are in use. Together with the scan reports, that would
// tell a stranger what to attack, so it takes a login unless access control is off.
func (s *Session) SeesInUse() bool { return s.caller.IsLoggedIn() || !s.IsTenant() }

// HidesTag reports whether a tag must be left out of listings for this caller. A tag such as sha256-DIGEST.sig reveals
// the digest of an image. If that image has been deleted or replaced, the tag is listed only for callers who may push.
// Other callers can still pull the tag, to verify an image whose digest they already know.
func (s *Session) HidesTag(repo oci.Repo, t oci.Tag) bool {
	return strings.HasPrefix(string(t), "sha") && !s.MayPush(repo) && s.control.state.NamesUntagged(repo, t)
}
