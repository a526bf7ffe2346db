package admin

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/images/mirror"
	"pier/images/remote"
)

const maxCollisions = 100

// upstreams lists, changes and tests the registries that repositories are copied from.
type upstreams struct {
	mirror   *mirror.Mirror
	registry string // see Options.URL
}

func (us upstreams) routes() []route {
	return []route{
		callRoute(client.ListUpstreams, latest(get(us.list))),
		callRoute(client.GetUpstream, latest(do(us.describe))),
		callRoute(client.AddUpstream, latest(us.put(true))),
		callRoute(client.SetUpstream, latest(us.put(false))),
		callRoute(client.PlanUpstream, latest(do(us.plan))),
		callRoute(client.TestUpstream, latest(do(us.test))),
		callRoute(client.SyncUpstream, us.sync),
		callRoute(client.AcceptMove, latest(us.accept)),
		callRoute(client.RemoveUpstream, us.remove),
	}
}

// upstreamName returns the stored form of a name that may have a scheme or capitals.
func upstreamName(typed string) string { return mirror.NewUpstream(typed).Name }

func (us upstreams) list(ctx context.Context) ([]client.Upstream, error) {
	all, err := us.mirror.Status(ctx)
	out := []client.Upstream{}
	for _, s := range all {
		u := client.Upstream{
			Name: s.Name, Settings: s.Settings(), Repositories: s.Repositories, Tags: s.Images, Bytes: s.Bytes,
			Hits: s.Hits, Misses: s.Misses, HitBytes: s.HitBytes, FetchedBytes: s.FetchedBytes,
			Asked: s.Contact.Time, Failure: s.Contact.Failure, FailsSince: s.Contact.Since,
			Due: s.Sync.Due, Waiting: s.Waiting,
		}
		if s.RateLimit.Applies() {
			u.RateLimit = &client.RateLimit{Remaining: s.RateLimit.Remaining, Limit: s.RateLimit.Limit}
		}
		if s.Copying != nil {
			u.Copying = clientSyncRun(*s.Copying, time.Time{})
		}
		if !s.Sync.Ended.IsZero() && len(s.Ahead) > 0 {
			u.LastPass = clientSyncRun(s.Sync.Last, s.Sync.Ended)
		}
		out = append(out, u)
	}
	return out, err
}

func clientSyncRun(p mirror.Progress, ended time.Time) *client.Pass {
	out := &client.Pass{
		Began: p.Began, Ended: ended, Repositories: p.Repositories, Tags: p.Tags, Done: p.Done, Changed: p.Changed,
		Failed: p.Failed, Bytes: p.Bytes, Collisions: repoNames(p.Collisions), Error: p.Error,
	}
	for _, f := range p.Failures {
		out.Failures = append(out.Failures, client.PassFailure(f))
	}
	return out
}

func repoNames(repos []fsm.Repo) (names []string) {
	for _, r := range repos {
		names = append(names, string(r))
	}
	return names
}

func (us upstreams) describe(ctx context.Context, in client.NameRequest) (client.Upstream, error) {
	all, err := us.list(ctx)
	if err != nil {
		return client.Upstream{}, err
	}
	i := slices.IndexFunc(all, func(u client.Upstream) bool { return u.Name == upstreamName(in.Name) })
	if i < 0 {
		return client.Upstream{}, mirror.ErrUnknown
	}
	u := all[i]
	moves, err := us.mirror.Updates.List(u.Name)
	for _, move := range moves[:min(len(moves), pageSize)] {
		u.Moves = append(u.Moves, us.waitingMove(move))
	}
	return u, err
}

func (us upstreams) waitingMove(m mirror.PendingUpdate) client.WaitingMove {
	u, _ := us.mirror.Upstreams().Named(m.Upstream)
	return client.WaitingMove{
		Repository: string(m.Repo), Tag: string(m.Tag), Digest: m.To.String(), Since: m.Since, Until: m.Since.Add(u.Delay),
	}
}

// prepare returns the valid upstream that a request asks for.
func (us upstreams) prepare(ctx context.Context, in client.UpstreamRequest, isNew bool) (mirror.Upstream, error) {
	old, exists := us.mirror.Upstreams().Named(upstreamName(in.Name))
	switch {
	case isNew && exists:
		return old, apierr.New(409, apierr.Conflict, "%s is an upstream already; `pier upstream set` changes it", old.Name)
	case isNew:
		old = mirror.NewUpstream(in.Name)
	case !exists:
		return old, mirror.ErrUnknown
	}
	u, err := old.WithSettings(in.Name, in.Settings, in.Password)
	if err != nil {
		return u, err
	}
	if isNew || u.URL != old.URL || u.Offline {
		if u, err = us.mirror.Complete(ctx, u); err != nil {
			return u, err
		}
	}
	return u, us.mirror.Check(u)
}

// put returns the handler that adds an upstream, or the one that changes it.
func (us upstreams) put(isNew bool) handler[client.UpstreamRequest, client.UpstreamChange] {
	return func(ctx context.Context, s *access.Session, in client.UpstreamRequest) (out client.UpstreamChange, err error) {
		u, err := us.prepare(ctx, in, isNew)
		if err == nil {
			err = us.mirror.Put(ctx, s.Who(), u)
		}
		if err != nil {
			return out, err
		}
		if stored, ok := us.mirror.Upstreams().Named(u.Name); ok {
			u = stored // its generation makes the result of the test the upstream's state
		}
		return us.inspect(ctx, u)
	}
}

// inspect tests an upstream and looks for collisions.
func (us upstreams) inspect(ctx context.Context, u mirror.Upstream) (client.UpstreamChange, error) {
	out := client.UpstreamChange{Name: u.Name, Settings: u.Settings(), Registry: us.registry}
	if !u.Offline {
		out.Failure = us.ping(ctx, u).Failure
	}
	if out.Failure != "" && u.As == "" { // only the upstream knows which names collide
		return out, nil
	}
	collisions, err := us.mirror.Collisions(ctx, u, maxCollisions)
	out.Collisions = repoNames(collisions)
	return out, err
}

func (us upstreams) ping(ctx context.Context, u mirror.Upstream) client.UpstreamTest {
	took, err := us.mirror.Test(ctx, u)
	if failure, ok := errors.AsType[*remote.Error](err); ok {
		return client.UpstreamTest{Failure: failure.Reason}
	}
	return client.UpstreamTest{Milliseconds: took.Milliseconds()}
}

func (us upstreams) plan(ctx context.Context, in client.PlanRequest) (out client.UpstreamChange, err error) {
	u, err := us.prepare(ctx, in.UpstreamRequest, in.New)
	if err != nil {
		return out, err
	}
	u.Generation = 0 // the test must not change the state of the stored upstream
	if out, err = us.inspect(ctx, u); err == nil && out.Failure == "" && len(u.Ahead) > 0 {
		plan := us.mirror.Syncer.Plan(ctx, u)
		out.Plan = clientSyncRun(plan, time.Now().UTC())
	}
	return out, err
}

func (us upstreams) test(ctx context.Context, in client.UpstreamName) (client.UpstreamTest, error) {
	u, ok := us.mirror.Upstreams().Named(upstreamName(in.Name))
	switch {
	case !ok:
		return client.UpstreamTest{}, mirror.ErrUnknown
	case u.Offline:
		return client.UpstreamTest{}, apierr.New(400, apierr.Invalid, "%s is offline, so Pier never asks it", u.Name)
	}
	return us.ping(ctx, u), nil
}

func (us upstreams) sync(ctx context.Context, s *access.Session, in client.UpstreamName) (client.None, error) {
	return client.None{}, us.mirror.Syncer.Request(ctx, s.Who(), upstreamName(in.Name))
}

func (us upstreams) accept(ctx context.Context, s *access.Session, in client.MoveRequest) (client.WaitingMove, error) {
	repo, err := fsm.ParseRepo(in.Repository)
	if err != nil {
		return client.WaitingMove{}, err
	}
	repo, _ = us.mirror.Upstreams().Resolve("", repo)
	move, err := us.mirror.Updates.Accept(ctx, s.Who(), repo, fsm.Tag(in.Tag), digest.Digest(in.Digest))
	s.Request.Object.Repository, s.Request.Object.Digest = string(repo), move.To.String()
	return us.waitingMove(move), err
}

func (us upstreams) remove(ctx context.Context, s *access.Session, in client.UpstreamName) (client.None, error) {
	return client.None{}, us.mirror.Remove(ctx, s.Who(), upstreamName(in.Name), in.Force)
}
