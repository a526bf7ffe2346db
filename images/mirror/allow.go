package mirror

import (
	"fmt"
	"slices"
	"strings"

	"pier/fsm"
	"pier/images"
	"pier/images/remote"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// A narrower allow list doesn't turn the repositories that it excludes into ordinary ones. They would stay readable,
// although the list may have been narrowed to hide them, and anyone who may push could replace their images. They stay
// with their upstream instead, and are neither served nor changed until the list includes them again.

// excludes reports whether a repository came from one of the upstreams, whose allow list no longer includes it.
func (all Upstreams) excludes(repo fsm.RepoInfo) bool {
	u, ok := all.Named(repo.Upstream)
	return ok && !u.allows(repo.Name)
}

// CheckPull returns an *images.RequestError if a repository is mirrored, but its upstream's allow list excludes it.
func (m *Mirror) CheckPull(name oci.Repo) error {
	// Every pull makes this check, so read the state only if the name can be affected.
	all := m.Upstreams()
	mayBeExcluded := slices.ContainsFunc(all, func(u Upstream) bool {
		_, isBelow := below(u.As, string(name))
		return isBelow && !u.allows(name)
	})
	if !mayBeExcluded {
		return nil
	}

	info, err := m.cfg.State.RepoInfo(name)
	switch {
	case images.IsUnknown(err):
		return nil
	case err != nil:
		return err
	case all.excludes(info):
		return forbid("%s was mirrored from %s, whose allow list now excludes it; an administrator can allow it again, "+
			"or delete it with `pier repo rm`", name, info.Upstream)
	}
	return nil
}

// Excluded returns up to limit repositories that were mirrored from an upstream, but that its allow list excludes. It
// fails only if this node's state can't be read.
func (m *Mirror) Excluded(u Upstream, limit int) ([]oci.Repo, error) {
	if len(u.Allow) == 0 {
		return nil, nil
	}

	var names []oci.Repo
	err := m.eachRepository(u, func(info fsm.RepoInfo) error {
		if (Upstreams{u}).excludes(info) && len(names) < limit {
			names = append(names, info.Name)
		}
		return nil
	})
	return names, err
}

// AmbiguousPatterns returns the patterns of the allow list that begin with the upstream's custom prefix. A pattern is
// matched against both the remote and the local name, so with the prefix acme, acme/** allows the whole upstream. The
// pattern acme/acme/** isn't ambiguous, because it stays within the upstream's acme either way.
func (u Upstream) AmbiguousPatterns() []string {
	if u.As == remote.Name(u.Name).LocalPrefix() {
		return nil
	}

	var ambiguous []string
	for _, text := range u.Allow {
		// A pattern such as acme*/** begins with the prefix too.
		first, _, hasPath := strings.Cut(text, "/")
		matchesPrefix := hasPath && strings.Trim(first, "*") != "" && pattern.Pattern(first).Match(u.As)

		rest, hasPrefix := strings.CutPrefix(text, u.As+"/")
		if (hasPrefix || matchesPrefix) && !strings.HasPrefix(rest, u.As+"/") {
			ambiguous = append(ambiguous, text)
		}
	}
	return ambiguous
}

// checkNewPatterns refuses an ambiguous pattern, unless it is already stored. A stored pattern must not stand in the
// way of other changes, such as a new password.
func (all Upstreams) checkNewPatterns(u Upstream) error {
	stored, _ := all.Named(u.Name)
	for _, text := range u.AmbiguousPatterns() {
		if !slices.Contains(stored.Allow, text) {
			return model.InvalidSetting("allow", "%s is ambiguous, because %s is also the prefix in Pier; "+
				"leave the prefix out, or write %[2]s/%[2]s/** for the repositories below %[2]s at the upstream", text, u.As)
		}
	}
	return nil
}

// forbid returns the error for content that a rule withholds, although the upstream may have it.
func forbid(format string, args ...any) error {
	return &images.RequestError{Reason: images.Forbidden, Message: fmt.Sprintf(format, args...)}
}
