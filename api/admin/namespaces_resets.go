package admin

import (
	"context"
	"slices"

	"pier/api/access/httpguard"
	"pier/api/audit"
	"pier/fsm"
	"pier/images/propose"
	"pier/images/webhook"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// earlierTeams tells which events a caller may not see, because they precede the reset of a namespace.
type earlierTeams struct {
	caller *httpguard.Session
	resets map[pattern.Namespace][]fsm.NamespaceReset // by top-level namespace
}

// readEarlierTeams reads the resets that concern some events. A caller who may pull everything sees all events.
func readEarlierTeams(state *fsm.State, caller *httpguard.Session, events []fsm.Event) (earlierTeams, error) {
	teams := earlierTeams{caller: caller, resets: map[pattern.Namespace][]fsm.NamespaceReset{}}
	if caller.MayPullAll() {
		return teams, nil
	}

	for _, event := range events {
		for _, repo := range []oci.Repo{event.Repo, event.To} {
			top := pattern.TopLevel(string(repo))
			if _, isRead := teams.resets[top]; isRead || repo == "" || !caller.MayPull(repo) {
				continue
			}

			resets, err := state.NamespaceResets(string(top))
			if err != nil {
				return teams, err
			}
			teams.resets[top] = resets
		}
	}
	return teams, nil
}

// hide reports whether a repository's name stood for another team's repository when an event happened.
func (t earlierTeams) hide(repo oci.Repo, event fsm.Event) bool {
	name := string(repo)
	isKeptBy := func(continuing pattern.Namespace) bool { return continuing.Contains(name) && t.caller.Owns(continuing) }

	return slices.ContainsFunc(t.resets[pattern.TopLevel(name)], func(reset fsm.NamespaceReset) bool {
		isEarlier := event.Sequence <= reset.LastEvent && reset.Namespace.Contains(name)
		return isEarlier && !slices.ContainsFunc(reset.Continuing, isKeptBy)
	})
}

// earliestReplay returns the position before which a webhook could get the events of an earlier team.
func earliestReplay(state *fsm.State, hook webhook.Webhook) (uint64, error) {
	if hook.Namespace == "" {
		return 0, nil
	}

	resets, err := state.NamespaceResets(string(hook.Namespace))

	var earliest uint64
	for _, reset := range resets {
		if reset.Binds(hook.Namespace) {
			earliest = max(earliest, reset.LastEvent)
		}
	}
	return earliest, err
}

// AddMissingResets stores the resets for the namespaces that older versions have removed, before the audit log forgets
// those removals. It proposes nothing if there are none. It fails if the state can't be read or changed.
func (a *Admin) AddMissingResets(ctx context.Context) error {
	missing, err := audit.MissingResets(a.guard.state)
	if err != nil {
		return err
	}

	for _, reset := range missing {
		// The removal has ended the namespaces inside. Those around it are taken to have had their owners already.
		surrounds := func(owned pattern.Namespace) bool { return owned != reset.Namespace && owned.Includes(reset.Namespace) }
		reset.Continuing, err = a.guard.accounts.OwnedNamespaces(surrounds)
		if err != nil {
			return err
		}

		if _, err := a.auditor.log.Propose(ctx, propose.Internal("the upgrade"), reset.Command()); err != nil {
			return err
		}
	}
	return nil
}
