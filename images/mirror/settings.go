package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"pier/fsm"
	"pier/images"
	"pier/images/remote"
	"pier/internal/model"
)

// maxUpstreams bounds the upstreams of a cluster.
const maxUpstreams = 100

// latest returns an upstream of the latest state, or ErrUnknown.
func (m *Mirror) latest(ctx context.Context, who images.Caller, name string) (Upstream, error) {
	if _, err := m.cfg.Images.Log.Wait(ctx, who, images.Latest); err != nil {
		return Upstream{}, err
	}
	if u, ok := m.Upstreams().Named(name); ok {
		return u, nil
	}
	return Upstream{}, ErrUnknown
}

// Complete validates an upstream, sets its Network, and adds a scheme to its URL if that has none; see remote.Locate.
// Call it for a new upstream, and whenever the URL changes. It fails with a *model.SettingError.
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
		return u, &model.SettingError{Err: err}
	}

	u.URL = located.URL
	u.Network = located.Network
	return u, nil
}

// Test asks whether an upstream answers and accepts its login, and returns how long that took. The settings need not be
// stored. If they are, the result becomes the upstream's state on this node. The error is a *remote.Error.
func (m *Mirror) Test(ctx context.Context, u Upstream) (time.Duration, error) {
	h := &stats{}
	if stored := m.settings().clients[u.Name]; stored != nil && stored.Generation == u.Generation {
		h = stored.stats
	}
	c := newClient(u, h, m.cfg) // without tokens and connections, so that the login is tested
	defer c.registry.CloseIdleConnections()
	began := time.Now()
	if err := c.registry.Ping(ctx); err != nil {
		return 0, err
	}
	return time.Since(began), nil
}

// Put stores an upstream that Complete has returned: a new one if its Generation is 0, else in place of that
// generation. The error is a *model.SettingError, fsm.ErrDocumentExists, fsm.ErrDocumentChanged, or one of
// images.GuardedLog.
func (m *Mirror) Put(ctx context.Context, who images.Caller, u Upstream) error {
	if _, err := m.latest(ctx, who, u.Name); err != nil && !errors.Is(err, ErrUnknown) {
		return err
	}
	if err := m.Check(u); err != nil {
		return err
	}
	if err := m.cfg.Images.Log.CheckPatterns(ctx, slices.Concat(u.Allow, u.Ahead)); err != nil {
		return err
	}
	body, err := json.Marshal(u)
	if err != nil {
		return err
	}
	document := fsm.Document{Kind: fsm.KindUpstream, Name: u.Name, Body: body}
	_, err = m.cfg.Images.Log.Propose(ctx, who, fsm.PutDocument{Document: document, Expected: u.Generation})
	return err
}

// Check returns a *model.SettingError if an upstream is invalid, conflicts with the others in the local state, or would
// detach a repository from an upstream that its tags still need.
func (m *Mirror) Check(u Upstream) error {
	if err := m.Upstreams().Admit(u); err != nil {
		return err
	}

	return m.checkTransition(u, m.Upstreams().With(u),
		"pull or delete these tags first, or remove their upstream with `pier upstream rm --force` and add it again")
}

// Admit checks whether u can join the list, or replace the upstream with its name. It returns a *model.SettingError if
// u is invalid or conflicts with another upstream. It needs no cluster, so `pier apply` can check a whole file with it.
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
		separated := len(other.Allow) > 0 && len(u.Allow) > 0

		if other.Name != u.Name && other.As == u.As && bothFetch && !separated {
			return model.InvalidSetting("as",
				`%s has the same prefix; choose another prefix, or give both upstreams an "allow" list`, other.Name)
		}
	}

	return nil
}

// Collisions returns at most n repositories that an upstream covers, but never changes because they were pushed here.
// Without a prefix that holds for all repositories, so it asks the upstream which of them it has too.
func (m *Mirror) Collisions(ctx context.Context, u Upstream, n int) (names []fsm.Repo, err error) {
	if u.Offline {
		return nil, nil
	}
	c := newClient(u, &stats{}, m.cfg)
	defer c.registry.CloseIdleConnections()
	ctx, cancel := context.WithTimeout(ctx, remote.LongTimeout/2)
	defer cancel()
	err = m.eachRepository(u, func(info fsm.RepoInfo) error {
		if info.Upstream == u.Name || !u.allows(info.Name) || len(names) == n {
			return nil
		}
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

// Remove removes an upstream. Its copies become ordinary repositories. Without force, all their tags must have their
// layers, and an upstream that copies ahead must have copied all; see Ahead.Request. The error is ErrUnknown, a
// *model.SettingError, or one of images.GuardedLog.
func (m *Mirror) Remove(ctx context.Context, who images.Caller, name string, force bool) error {
	u, err := m.latest(ctx, who, name)
	if err != nil {
		return err
	}
	r, err := m.Syncer.record(u)
	if err != nil {
		return err
	}
	moves, err := m.Updates.List(name)
	if err != nil {
		return err
	}
	if why := r.whyIncomplete(len(moves)); !force && len(u.Ahead) > 0 && why != "" {
		return &model.SettingError{Err: fmt.Errorf("%s stays: %s; --force removes it anyway", name, why)}
	}
	if !force {
		remedy := "pull or delete these tags first, or remove the upstream anyway with `pier upstream rm --force`"
		if err := m.checkTransition(u, m.Upstreams().without(name), remedy); err != nil {
			return err
		}
	}
	log := m.cfg.Images.Log
	if _, err := log.Propose(ctx, who, fsm.DeleteDocument{Kind: fsm.KindUpstream, Name: name}); err != nil {
		return err
	}
	// What a failure leaves here is harmless: it applies to no upstream.
	_, _ = log.Propose(ctx, who, fsm.DeleteDocument{Kind: fsm.KindSync, Name: name})
	for _, move := range moves {
		_ = m.Updates.forget(ctx, move.Repo, move.Tag)
	}
	return nil
}
