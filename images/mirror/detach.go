package mirror

import (
	"fmt"
	"slices"
	"strings"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/oci"
)

// maxExamples is how many incomplete images a message names.
const maxExamples = 5

// mirrors reports whether one of the upstreams fetches the missing layers of an existing repository.
func (all Upstreams) mirrors(repo fsm.RepoInfo) bool {
	u, ok := all.Covering(repo.Name)
	return ok && !u.Offline && u.Name == repo.Upstream
}

// Without returns the upstreams except for the one with the given name.
func (all Upstreams) Without(name string) Upstreams {
	return slices.DeleteFunc(slices.Clone(all), func(u Upstream) bool { return u.Name == name })
}

// With returns a copy of the list that contains u, in place of any upstream with the same name.
func (all Upstreams) With(u Upstream) Upstreams {
	next := append(all.Without(u.Name), u)
	slices.SortFunc(next, func(a, b Upstream) int { return strings.Compare(a.Name, b.Name) })
	return next
}

// CheckRename returns a *model.SettingError if renaming a repository would detach it from an upstream that its tags
// still need. It returns an *images.RequestError if the caller may not end the delay of those tags. CheckRename reads
// the local state.
func (m *Mirror) CheckRename(caller propose.Caller, name oci.Repo) error {
	r := m.Repository(name)
	if r == nil || !r.exists {
		return nil
	}

	if err := r.upstream.checkEndOfDelay(caller, name); err != nil {
		return err
	}
	return m.checkDetach(name, "pull or delete these tags before you rename the repository")
}

// CheckRestoreElsewhere returns an *images.RequestError if a deleted repository must not get a new name, because its
// upstream no longer allows it, or because the caller may not end the delay of its tags. It reads the local
// state.
func (m *Mirror) CheckRestoreElsewhere(caller propose.Caller, name oci.Repo) error {
	upstream, err := m.cfg.State.DeletedUpstream(name)
	if err != nil {
		return err
	}

	u, isMirrored := m.Upstreams().Named(upstream)
	if !isMirrored {
		return nil
	}

	if !m.serves(u, name) {
		return forbid("%s was mirrored from %s, which no longer allows it; an administrator has to allow it again "+
			"before it can get another name", name, upstream)
	}
	return u.checkEndOfDelay(caller, name)
}

// checkEndOfDelay lets only its administrators give a new name to a repository whose tags are delayed. The tags leave
// together with the repository, so the next pull of the old name would take a moved tag for a new one.
func (u Upstream) checkEndOfDelay(caller propose.Caller, name oci.Repo) error {
	if u.Delay == 0 || caller.Permissions.MayAdmin(name) {
		return nil
	}
	return forbid("a new name for %s would end the delay of its tags, which needs the admin permission on it", name)
}

// checkTransition calls checkDetach for each repository that is mirrored now, but wouldn't be under the upstreams in
// next. Only the repositories below the prefix of the changed upstream can be affected.
func (m *Mirror) checkTransition(changed Upstream, next Upstreams, remedy string) error {
	current := m.Upstreams()
	return m.eachRepository(changed, func(repo fsm.RepoInfo) error {
		if !current.mirrors(repo) || next.mirrors(repo) || next.excludes(repo) {
			return nil
		}
		return m.checkDetach(repo.Name, remedy)
	})
}

// checkDetach guards every change that turns a mirrored repository into an ordinary one. If a tag can't be pulled
// without the upstream, checkDetach returns a *model.SettingError whose message ends with remedy.
func (m *Mirror) checkDetach(name oci.Repo, remedy string) error {
	tagged, _, err := m.cfg.State.IncompleteImages(name, maxExamples)
	if err != nil || len(tagged) == 0 {
		return err
	}

	return &model.SettingError{Err: fmt.Errorf(
		"images such as %s have no layers here, and could no longer be pulled without their upstream; %s",
		strings.Join(tagged, ", "), remedy)}
}

// Stranded returns references to a few images that can't be pulled, because their repository used to be mirrored and
// lacks their layers. The result is empty while an upstream can still fetch the layers. Stranded fails only if this
// node's state can't be read.
func (m *Mirror) Stranded(name oci.Repo) ([]string, error) {
	if m.Repository(name) != nil {
		return nil, nil
	}

	tagged, untagged, err := m.cfg.State.IncompleteImages(name, maxExamples)
	return append(tagged, untagged...), err
}
