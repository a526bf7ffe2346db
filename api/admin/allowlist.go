package admin

import (
	"context"
	"errors"
	"time"

	"pier/api/access/accounts"
	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
)

// allowlist serves the calls that dismiss vulnerabilities for whole repositories and namespaces.
type allowlist struct{ accessGuard }

func (a allowlist) routes() []route {
	return []route{
		callRoute(client.ListAllowlist, latest(a.list)),
		callRoute(client.AddAllowlistEntry, latest(a.add)),
		callRoute(client.RemoveAllowlistEntry, latest(a.remove)),
	}
}

func (a allowlist) list(_ context.Context, s *httpguard.Session, _ client.None) ([]client.AllowlistEntry, error) {
	all, err := a.state.Allowlist()
	if err != nil {
		return nil, err
	}

	visible := []client.AllowlistEntry{}
	for _, entry := range all {
		if s.MaySeePolicy(entry.Pattern) {
			visible = append(visible, a.clientEntry(entry))
		}
	}
	return visible, nil
}

func (a allowlist) clientEntry(entry fsm.AllowlistEntry) client.AllowlistEntry {
	return client.AllowlistEntry{
		ID:        entry.ID,
		Pattern:   entry.Pattern,
		Namespace: string(entry.Namespace),
		Reason:    entry.Reason,
		Expires:   entry.Expires.UTC().Format(time.RFC3339),
		By:        entry.By,
		Expired:   !entry.Expires.After(a.access.Now()),
	}
}

func (a allowlist) add(
	ctx context.Context, s *httpguard.Session, in client.AllowlistEntry,
) (client.AllowlistEntry, error) {
	namespace, err := s.ChooseNamespace(in.Namespace, in.Pattern)
	if err != nil {
		return client.AllowlistEntry{}, err
	}
	if err := images.CheckAllowlistPattern(in.Pattern); err != nil {
		return client.AllowlistEntry{}, err
	}
	if err := a.mirror.Upstreams().CheckPatterns(in.Pattern); err != nil {
		return client.AllowlistEntry{}, err
	}

	expires, err := in.Check(a.access.Now())
	if err != nil {
		return client.AllowlistEntry{}, invalid(err)
	}
	if !expires.After(a.access.Now()) {
		return client.AllowlistEntry{}, model.Blame("expires",
			invalidf("the entry would already have expired; choose a later date"))
	}

	team, err := accounts.TeamOf(ctx, s, namespace)
	if err != nil {
		return client.AllowlistEntry{}, err
	}
	warnOfUnmatched(ctx, s, a.mirror.Upstreams(), in.Pattern)

	entry := fsm.AllowlistEntry{
		ID: in.ID, Pattern: in.Pattern, Namespace: namespace, Reason: in.Reason, By: s.Who().Name, Expires: expires,
	}
	_, err = s.Propose(ctx, fsm.PutAllowlistEntry{Entry: entry, Team: team})
	return a.clientEntry(entry), err
}

func (a allowlist) remove(ctx context.Context, s *httpguard.Session, in client.AllowlistKey) (client.None, error) {
	namespace, err := s.ChooseNamespace(in.Namespace, in.Pattern)
	if err != nil {
		return client.None{}, err
	}

	_, err = s.Propose(ctx, fsm.AllowlistEntry{ID: in.ID, Pattern: in.Pattern, Namespace: namespace}.Removal())
	if errors.Is(err, fsm.ErrDocumentUnknown) {
		return client.None{}, apierr.New(404, apierr.NameUnknown,
			"you have no such entry; `pier scan allowlist ls` shows who manages each, and those of a namespace need --namespace")
	}
	return client.None{}, err
}

func summarizeAllowlistEntry(body []byte) (documentSummary, error) {
	entry, err := fsm.DecodeAllowlistEntry(body)
	return documentSummary{
		name:    accounts.AllowlistLabel(entry),
		details: details{"by": entry.By, "reason": entry.Reason, "expires": entry.Expires.UTC().Format(time.RFC3339)},
	}, err
}
