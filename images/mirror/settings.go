package mirror

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"pier/fsm"
	"pier/images/propose"
	"pier/images/remote"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// maxUpstreams bounds the number of upstreams in a cluster.
const maxUpstreams = 100

// latest waits until this node's state is up to date, and returns the upstream with the given name, or ErrUnknown.
func (m *Mirror) latest(ctx context.Context, caller propose.Caller, name string) (Upstream, error) {
	if _, err := m.cfg.Images.Log.Wait(ctx, caller, propose.Latest); err != nil {
		return Upstream{}, err
	}
	if u, ok := m.Upstreams().Named(name); ok {
		return u, nil
	}
	return Upstream{}, ErrUnknown
}

// Complete validates an upstream, sets its Network, and adds a scheme to its URL if the scheme is missing; see
// remote.Locate. Call it for a new upstream, and whenever the URL changes. Any error is a *model.SettingError.
func (m *Mirror) Complete(ctx context.Context, u Upstream) (Upstream, error) {
	u.URL = strings.TrimRight(u.URL, "/")
	if err := u.Check(); err != nil {
		return u, err
	}

	if u.Offline {
		u.URL = ""
		return u, nil
	}

	located, err := remote.Locate(ctx, remoteConfig(u, m.cfg))
	if err != nil {
		return u, &model.SettingError{Err: model.Blame("name", err)}
	}

	// Only the first DNS response counts, so that a public registry can't move into a private network later.
	if located.Unresolved {
		err := fmt.Errorf("the host name of %s doesn't resolve; check the name and this node's DNS", located.URL)
		return u, &model.SettingError{Err: model.Blame("name", err)}
	}

	u.URL = located.URL
	u.Network = located.Network
	u.Unresolved = false
	return u, nil
}

// Prepare makes the changed settings of an upstream ready for Put. It completes them if the upstream is new or has a
// new address, and then validates them. It returns the errors of Complete and Check.
func (m *Mirror) Prepare(ctx context.Context, old, changed Upstream) (Upstream, error) {
	completed, err := m.completeIfMoved(ctx, old, changed)
	if err != nil {
		return Upstream{}, err
	}

	return completed, m.Check(completed)
}

// completeIfMoved calls Complete if an upstream is new, has a new address, or was never located.
func (m *Mirror) completeIfMoved(ctx context.Context, old, changed Upstream) (Upstream, error) {
	isNew := old.Generation == 0
	if isNew || changed.URL != old.URL || changed.Offline {
		return m.Complete(ctx, changed)
	}

	// The other settings must remain changeable while the host name still doesn't resolve.
	if old.Unresolved {
		if located, err := m.Complete(ctx, changed); err == nil {
			return located, nil
		}
	}

	return changed, nil
}

// Draft returns a copy of u that is treated as not yet stored. Testing a draft leaves the recorded health and the
// backoff of the stored upstream alone.
func (u Upstream) Draft() Upstream {
	u.Generation = 0
	return u
}

// Test checks that an upstream responds and accepts its credentials, and returns how long that took. The settings need
// not be stored. If they are stored, the result also updates the upstream's health on this node. Test fails with a
// *remote.Error.
func (m *Mirror) Test(ctx context.Context, u Upstream) (time.Duration, error) {
	s := &stats{}
	if stored := m.settings().clients[u.Name]; stored != nil && stored.Generation == u.Generation {
		s = stored.stats
	}

	// A new client has no cached tokens or connections, so the credentials are really tested.
	c := m.newClient(u, s)
	defer c.registry.CloseIdleConnections()

	began := time.Now()
	if err := c.registry.Ping(ctx); err != nil {
		return 0, err
	}
	return time.Since(began), nil
}

// Put stores an upstream that Complete has returned. If its Generation is 0, Put adds the upstream, and fails with
// fsm.ErrDocumentExists if the name is taken. Otherwise Put replaces the stored version of the settings that Generation
// identifies, and fails with fsm.ErrDocumentChanged after a concurrent change. Put also returns the errors of Check and
// of propose.GuardedLog.
func (m *Mirror) Put(ctx context.Context, caller propose.Caller, u Upstream) error {
	log := m.cfg.Images.Log
	if _, err := log.Wait(ctx, caller, propose.Latest); err != nil {
		return err
	}

	document, err := m.checkedDocument(m.Upstreams(), u)
	if err != nil {
		return err
	}

	_, err = log.Propose(ctx, caller, fsm.PutDocument{Document: document, Expected: u.Generation})
	return err
}

// checkedDocument returns the stored form of an upstream, or the reason why it can't join the upstreams in all.
func (m *Mirror) checkedDocument(all Upstreams, u Upstream) (fsm.Document, error) {
	if err := m.checkAmong(all, u); err != nil {
		return fsm.Document{}, err
	}

	body, err := json.Marshal(u)
	if err != nil {
		return fsm.Document{}, err
	}

	document := fsm.Document{Kind: fsm.KindUpstream, Name: u.Name, Body: body}
	return document, document.Check()
}

// Check returns a *model.SettingError if an upstream is invalid, conflicts with the others in the local state, or would
// detach a repository from an upstream that its tags still need. It can also return model.ErrNotFinalized.
func (m *Mirror) Check(u Upstream) error {
	return m.checkAmong(m.Upstreams(), u)
}

func (m *Mirror) checkAmong(all Upstreams, u Upstream) error {
	if err := all.Admit(u); err != nil {
		return err
	}
	if err := all.checkNewPatterns(u); err != nil {
		return err
	}
	if err := m.checkLevel(all, u); err != nil {
		return err
	}

	return m.checkTransition(u, all.With(u),
		"pull or delete these tags first, or remove their upstream with `pier upstream rm --force` and add it again")
}

// checkLevel refuses settings that nodes would take differently until the upgrade to level 6 is finalized.
func (m *Mirror) checkLevel(all Upstreams, u Upstream) error {
	if m.isFinalized() {
		return nil
	}
	if u.AlsoPublic {
		return model.ErrNotFinalized
	}

	stored, _ := all.Named(u.Name)
	if len(u.Allow) == 0 && !stored.allowsAllNames() {
		return model.InvalidSetting("allow", "until the upgrade is finalized, an empty list allows private repositories "+
			"too; run `pier cluster finalize` first, or write ** to allow all repositories")
	}
	return nil
}

func (u Upstream) allowsAllNames() bool {
	return len(u.Allow) == 0 || slices.Contains(u.Allow, pattern.All)
}

// Admit checks whether u can join the list, or replace the upstream that has the same name. It returns a
// *model.SettingError if u is invalid or conflicts with another upstream. It needs no cluster, so `pier apply` can
// check a whole file with it.
func (all Upstreams) Admit(u Upstream) error {
	if err := u.Check(); err != nil {
		return err
	}

	old, exists := all.Named(u.Name)
	if exists && old.As != u.As {
		return model.InvalidSetting("as", "the prefix of an upstream can't change, because its mirrored repositories "+
			"are named after it; remove the upstream and add it again")
	}
	if !exists && len(all) >= maxUpstreams {
		return model.InvalidSetting("", "a cluster can have at most %d upstreams; remove one first", maxUpstreams)
	}

	for _, other := range all {
		bothFetch := !other.Offline && !u.Offline
		separated := !other.ServesPublic() && !u.ServesPublic()

		if other.Name != u.Name && other.As == u.As && bothFetch && !separated {
			return model.InvalidSetting("as", `%s has the same prefix; choose another prefix, `+
				`or give both upstreams an "allow" list without "also-public"`, other.Name)
		}
	}

	return nil
}

// Collisions returns up to limit existing repositories that conflict with an upstream. The upstream covers their names,
// but will never update them, because their content came from elsewhere. Collisions fails only if this node's state
// can't be read.
func (m *Mirror) Collisions(ctx context.Context, u Upstream, limit int) ([]oci.Repo, error) {
	if u.Offline {
		return nil, nil
	}

	c := m.newClient(u, &stats{})
	defer c.registry.CloseIdleConnections()

	ctx, cancel := context.WithTimeout(ctx, remote.LongTimeout/2)
	defer cancel()

	var names []oci.Repo
	err := m.eachRepository(u, func(info fsm.RepoInfo) error {
		if info.Upstream == u.Name || !u.allows(info.Name) || len(names) == limit {
			return nil
		}

		// An upstream without a prefix covers every name, so only the repositories that it really has collide.
		if u.As == "" {
			if _, err := c.registry.Tags(ctx, u.remoteName(info.Name)); err != nil {
				return nil
			}
		}

		names = append(names, info.Name)
		return nil
	})
	return names, err
}

// Remove removes an upstream, which turns its mirrored repositories into ordinary ones. Unless force is set, it fails
// with a *model.SettingError if a tag lacks layers or the scheduled sync is incomplete. It also returns ErrUnknown and
// the errors of propose.GuardedLog.
func (m *Mirror) Remove(ctx context.Context, caller propose.Caller, name string, force bool) error {
	u, err := m.latest(ctx, caller, name)
	if err != nil {
		return err
	}

	updates, err := m.Updates.List(name)
	if err != nil {
		return err
	}

	if !force {
		if err := m.checkRemoval(m.Upstreams(), u, len(updates)); err != nil {
			return err
		}
	}

	log := m.cfg.Images.Log
	if _, err := log.Propose(ctx, caller, fsm.DeleteDocument{Kind: fsm.KindUpstream, Name: name}); err != nil {
		return err
	}

	// Errors are ignored from here on, because leftover records have no effect without their upstream.
	_, _ = log.Propose(ctx, caller, fsm.DeleteDocument{Kind: fsm.KindSync, Name: name})
	for _, update := range updates {
		_ = m.Updates.forget(ctx, update.Repo, update.Tag)
	}
	return nil
}

// checkRemoval returns a *model.SettingError if removing an upstream could leave some of its images missing or
// incomplete in Pier.
func (m *Mirror) checkRemoval(all Upstreams, u Upstream, pendingUpdates int) error {
	record, err := m.Syncer.record(u)
	if err != nil {
		return err
	}

	if why := record.whyIncomplete(pendingUpdates); len(u.Ahead) > 0 && why != "" {
		return model.InvalidSetting("", "%s was not removed: %s; `pier upstream rm --force` removes it anyway", u.Name, why)
	}

	excluded, err := m.Excluded(u, 1)
	if err != nil {
		return err
	}
	if len(excluded) > 0 {
		return model.InvalidSetting("", "%s was not removed, because repositories that its allow list excludes, such as "+
			"%s, could then be pulled again; delete them first, or run `pier upstream rm --force`", u.Name, excluded[0])
	}

	return m.checkTransition(u, all.Without(u.Name),
		"pull or delete these tags first, or remove the upstream anyway with `pier upstream rm --force`")
}
