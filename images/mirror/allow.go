package mirror

import (
	"context"
	"errors"
	"fmt"
	"math"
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

// serves reports whether an upstream's settings allow pulls from a repository that was mirrored from it.
func (m *Mirror) serves(u Upstream, name oci.Repo) bool {
	if u.lists(name) {
		return true
	}
	return u.ServesPublic() && (!m.settings().isFinalized || m.isRecordedPublic(u, name))
}

// CheckPull returns a *WithheldError if a repository is mirrored, but its upstream's settings don't allow it. It reads
// only the local state.
func (m *Mirror) CheckPull(name oci.Repo) error {
	// Every pull makes this check, so read the state only if the name can be affected.
	all := m.Upstreams()
	if !slices.ContainsFunc(all, func(u Upstream) bool { return u.mayWithhold(name) }) {
		return nil
	}

	info, err := m.cfg.State.RepoInfo(name)
	if err != nil {
		return images.IgnoreUnknown(err)
	}

	if u, isMirrored := all.Named(info.Upstream); isMirrored && !m.serves(u, name) {
		return &WithheldError{Repo: name, Unknown: fsm.ErrNameUnknown}
	}
	return nil
}

func (u Upstream) mayWithhold(name oci.Repo) bool {
	_, isBelow := below(u.As, string(name))
	return isBelow && !u.lists(name)
}

// CheckRead is like CheckPull, but first asks the upstream about a repository that only lacks the proof that it is
// public. If the upstream fails, CheckRead returns its *remote.Error, as the pull of an uncached image would.
func (m *Mirror) CheckRead(ctx context.Context, name oci.Repo) error {
	withheld := m.CheckPull(name)
	if withheld == nil {
		return nil
	}

	r := m.Repository(name)
	if r == nil {
		return withheld
	}

	proof := m.tasks.start(r.key("prove", ""), func(ctx context.Context) (any, error) {
		if err := r.provePublic(ctx); err != nil {
			return nil, err
		}
		return nil, m.recordPublic(ctx, r.upstream.Upstream, name)
	})

	err := proof.wait(ctx)
	if errors.Is(err, remote.ErrNotFound) {
		return withheld
	}
	return relayDenial(err)
}

// CheckUnknown returns a *WithheldError if the settings of an upstream could be the reason why a client has found
// nothing in a repository, without revealing whether they are. unknown is the error for missing content of that kind.
func (m *Mirror) CheckUnknown(name oci.Repo, unknown error) error {
	withheld := &WithheldError{Repo: name, Unknown: unknown}
	if m.CheckPull(name) != nil {
		return withheld
	}

	if r := m.Repository(name); r != nil {
		if r.hidesAccount() || !m.serves(r.upstream.Upstream, name) {
			return withheld
		}
		return nil
	}

	all := m.Upstreams()
	_, isCovered := all.Covering(name)
	_, err := m.cfg.State.RepoInfo(name)
	if err != nil && !isCovered && slices.ContainsFunc(all, func(u Upstream) bool { return u.mayWithhold(name) }) {
		return withheld
	}
	return nil
}

// Excluded returns up to limit repositories that were mirrored from an upstream, but that its settings don't allow. It
// fails only if this node's state can't be read.
func (m *Mirror) Excluded(u Upstream, limit int) ([]oci.Repo, error) {
	var names []oci.Repo
	err := m.eachRepository(u, func(info fsm.RepoInfo) error {
		if len(names) < limit && info.Upstream == u.Name && !m.serves(u, info.Name) {
			names = append(names, info.Name)
		}
		return nil
	})
	return names, err
}

// ReviewExcluded is like Excluded, but first asks the upstream about the repositories that only lack the proof that
// they are public. It records those that are, unless the settings are a draft.
func (m *Mirror) ReviewExcluded(ctx context.Context, u Upstream, limit int) ([]oci.Repo, error) {
	names, err := m.Excluded(u, math.MaxInt)
	if err != nil {
		return nil, err
	}

	if u.ServesPublic() {
		names = m.withoutPublic(ctx, u, names)
	}
	return names[:min(len(names), limit)], nil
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
