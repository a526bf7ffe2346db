package admin

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/images/mirror"
	"pier/images/remote"
	"pier/internal/model"
	"pier/internal/oci"
)

// maxCollisions is the maximum number of name collisions that a response lists. A collision is a locally pushed
// repository whose name an upstream also covers.
const maxCollisions = 100

// upstreams serves the calls that manage and test upstreams, which are the registries that Pier mirrors.
type upstreams struct {
	rules    rulePatterns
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
		callRoute(client.CheckUpstreams, latest(do(us.checkSteps))),
		callRoute(client.PreviewUpstreamReaders, us.previewReaders),
		callRoute(client.TestUpstream, latest(do(us.test))),
		callRoute(client.SyncUpstream, us.sync),
		callRoute(client.AcceptMove, latest(us.accept)),
		callRoute(client.UnblockImage, latest(us.unblock)),
		callRoute(client.RemoveUpstream, us.remove),
	}
}

// upstreamName normalizes an upstream's name as a user typed it, possibly with a URL scheme or upper-case letters.
func upstreamName(typed string) string {
	return mirror.NewUpstream(typed).Name
}

func (us upstreams) list(ctx context.Context) ([]client.Upstream, error) {
	all, err := us.mirror.Status(ctx)
	return convertAll(all, clientUpstream), err
}

func clientUpstream(s mirror.Status) client.Upstream {
	upstream := client.Upstream{
		Name:         s.Name,
		Settings:     s.Settings(),
		Repositories: s.Repositories,
		Tags:         s.Images,
		Bytes:        s.Bytes,
		Hits:         s.Hits,
		Misses:       s.Misses,
		HitBytes:     s.HitBytes,
		FetchedBytes: s.FetchedBytes,
		Asked:        s.Contact.Time,
		Failure:      s.Contact.Failure,
		FailsSince:   s.Contact.Since,
		Due:          s.Sync.Due,
		Waiting:      s.Waiting,
		MoreFailing:  s.MoreFailing > 0,
	}

	for _, failing := range s.Failing {
		upstream.Failing = append(upstream.Failing,
			client.FailingRepository{Repository: failing.Name, Reason: failing.Reason, Until: failing.Until})
	}

	if s.RateLimit.Applies() {
		upstream.RateLimit = &client.RateLimit{Remaining: s.RateLimit.Remaining, Limit: s.RateLimit.Limit}
	}
	if s.Copying != nil {
		upstream.Copying = clientSyncRun(*s.Copying, time.Time{})
	}
	if !s.Sync.Ended.IsZero() && len(s.Ahead) > 0 {
		upstream.LastPass = clientSyncRun(s.Sync.Last, s.Sync.Ended)
	}
	return upstream
}

// clientSyncRun converts the progress of a sync run to its API representation. ended is zero while the run is in
// progress.
func clientSyncRun(p mirror.Progress, ended time.Time) *client.Pass {
	syncRun := &client.Pass{
		Began:        p.Began,
		Ended:        ended,
		Repositories: p.Repositories,
		Tags:         p.Tags,
		Done:         p.Done,
		Changed:      p.Changed,
		Failed:       p.Failed,
		Bytes:        p.Bytes,
		MoreNotes:    p.MoreNotes,
		Collisions:   toStrings(p.Collisions),
		Error:        p.Error,
	}

	for _, failure := range p.Failures {
		syncRun.Failures = append(syncRun.Failures, client.PassFailure(failure))
	}
	for _, note := range p.Notes {
		syncRun.Notes = append(syncRun.Notes, client.PassNote(note))
	}
	return syncRun
}

// describe returns the status of one upstream, including the tag updates that its delay setting is holding back.
func (us upstreams) describe(ctx context.Context, in client.NameRequest) (client.Upstream, error) {
	all, err := us.list(ctx)
	if err != nil {
		return client.Upstream{}, err
	}

	name := upstreamName(in.Name)
	i := slices.IndexFunc(all, func(u client.Upstream) bool { return u.Name == name })
	if i < 0 {
		return client.Upstream{}, mirror.ErrUnknown
	}
	upstream := all[i]

	updates, err := us.mirror.Updates.List(name)
	if err != nil {
		return upstream, err
	}

	for _, update := range updates[:min(len(updates), pageSize)] {
		upstream.Moves = append(upstream.Moves, us.describeUpdate(update))
	}

	purged, err := us.mirror.Purged(name)
	upstream.Blocked = convertAll(purged[:min(len(purged), pageSize)], clientBlockedImage)
	upstream.MoreBlocked = len(purged) - len(upstream.Blocked)
	return upstream, err
}

func clientBlockedImage(image mirror.PurgedImage) client.BlockedImage {
	return client.BlockedImage{
		Repository: string(image.Repo),
		Digest:     image.Digest.String(),
		Purged:     image.Time,
		By:         image.By,
	}
}

func (us upstreams) unblock(
	ctx context.Context, s *httpguard.Session, in client.BlockedImage,
) (client.BlockedImage, error) {
	repo, err := oci.ParseRepo(in.Repository)
	if err != nil {
		return client.BlockedImage{}, err
	}
	repo, _ = us.mirror.Upstreams().Resolve("", repo)

	image, err := us.mirror.Unblock(ctx, s.Who(), repo, in.Digest)
	s.Request.Object.Repository = string(repo)
	s.Request.Object.Digest = image.Digest.String()
	return clientBlockedImage(image), err
}

func (us upstreams) describeUpdate(update mirror.PendingUpdate) client.WaitingMove {
	upstream, _ := us.mirror.Upstreams().Named(update.Upstream)
	return client.WaitingMove{
		Repository: string(update.Repo),
		Tag:        string(update.Tag),
		Digest:     update.To.String(),
		Since:      update.Since,
		Until:      update.Since.Add(upstream.Delay),
	}
}

// prepare applies the settings in a request to a new or an existing upstream, and validates the result without storing
// it.
func (us upstreams) prepare(ctx context.Context, in client.UpstreamRequest, isNew bool) (mirror.Upstream, error) {
	old, exists := us.mirror.Upstreams().Named(upstreamName(in.Name))
	switch {
	case isNew && exists:
		return mirror.Upstream{}, model.Blame("name",
			Conflict("%s is already an upstream; change it with `pier upstream set`", old.Name))
	case isNew:
		old = mirror.NewUpstream(in.Name)
	case !exists:
		return mirror.Upstream{}, mirror.ErrUnknown
	}

	changed, err := old.WithSettings(in.Name, in.Settings, in.Password)
	if err != nil {
		return mirror.Upstream{}, err
	}

	return us.mirror.Prepare(ctx, old, changed)
}

// put returns a handler that adds an upstream if isNew is true, and changes an existing upstream otherwise.
func (us upstreams) put(isNew bool) handler[client.UpstreamRequest, client.UpstreamChange] {
	return func(ctx context.Context, s *httpguard.Session, in client.UpstreamRequest) (client.UpstreamChange, error) {
		upstream, err := us.prepare(ctx, in, isNew)
		if err != nil {
			return client.UpstreamChange{}, err
		}

		if err := us.mirror.Put(ctx, s.Who(), upstream); err != nil {
			return client.UpstreamChange{}, err
		}

		// This isn't refused, because the web form and the files of `pier apply` keep the URL while an upstream is offline.
		if upstream.Offline && in.Settings["url"] != "" {
			s.Warn("an offline upstream has no URL, so its url setting isn't stored")
		}

		if unmatched := us.rules.check(); isNew && len(unmatched) > 0 {
			s.Warn(unmatched[0].Message + "; " + unmatched[0].Remedy + ". `pier doctor` lists all such rules")
		}

		// Test the upstream as it was stored, with its new version number. Only then is the result recorded as the
		// upstream's health.
		if stored, ok := us.mirror.Upstreams().Named(upstream.Name); ok {
			upstream = stored
		}
		return us.inspect(ctx, upstream)
	}
}

// inspect tests the connection to an upstream, and lists the locally pushed repositories whose names the upstream also
// covers.
func (us upstreams) inspect(ctx context.Context, u mirror.Upstream) (client.UpstreamChange, error) {
	response := client.UpstreamChange{Name: u.Name, Settings: u.Settings(), Registry: us.registry}
	if !u.Offline {
		response.Failure = us.ping(ctx, u).Failure
	}

	excluded, err := us.mirror.ReviewExcluded(ctx, u, client.MaxExcluded)
	if err != nil {
		return response, err
	}
	response.Excluded = toStrings(excluded)

	response.RequiresSignatures, err = us.mirror.RequiresSignatures(u)
	if err != nil {
		return response, err
	}

	// If an upstream is mirrored without a prefix, finding collisions requires a working connection to it.
	if response.Failure != "" && u.As == "" {
		return response, nil
	}

	collisions, err := us.mirror.Collisions(ctx, u, maxCollisions)
	response.Collisions = toStrings(collisions)
	return response, err
}

// ping tests whether an upstream is reachable and accepts the configured credentials.
func (us upstreams) ping(ctx context.Context, u mirror.Upstream) client.UpstreamTest {
	took, err := us.mirror.Test(ctx, u)
	if failure, ok := errors.AsType[*remote.Error](err); ok {
		return client.UpstreamTest{Failure: failure.Reason, Milliseconds: client.NotComputed}
	}
	return client.UpstreamTest{Milliseconds: took.Milliseconds()}
}

// plan is a dry run of adding or changing an upstream. It tests the settings, and reports what a sync would copy.
func (us upstreams) plan(ctx context.Context, in client.PlanRequest) (client.UpstreamChange, error) {
	upstream, err := us.prepare(ctx, in.UpstreamRequest, in.New)
	if err != nil {
		return client.UpstreamChange{}, err
	}

	upstream = upstream.Draft()

	response, err := us.inspect(ctx, upstream)
	if err != nil {
		return response, err
	}

	hasScheduledSync := len(upstream.Ahead) > 0
	if hasScheduledSync && response.Failure == "" {
		plan := us.mirror.Syncer.Plan(ctx, upstream)
		response.Plan = clientSyncRun(plan, time.Now().UTC())
	}
	return response, nil
}

// checkSteps is a dry run of a series of changes, each of which may depend on the ones before it.
func (us upstreams) checkSteps(ctx context.Context, in client.UpstreamSteps) ([]client.UpstreamRefusal, error) {
	dryRun := us.mirror.DryRun()
	refusals := []client.UpstreamRefusal{}

	for _, step := range in.Steps {
		name := upstreamName(step.Name)

		var err error
		if step.Remove {
			err = dryRun.Remove(name)
		} else {
			err = dryRun.Put(ctx, step.Name, step.Settings, step.Password)
		}

		if err != nil {
			refusals = append(refusals, client.UpstreamRefusal{Name: name, Reason: err.Error()})
		}
	}
	return refusals, nil
}

func (us upstreams) test(ctx context.Context, in client.UpstreamName) (client.UpstreamTest, error) {
	u, ok := us.mirror.Upstreams().Named(upstreamName(in.Name))
	switch {
	case !ok:
		return client.UpstreamTest{}, mirror.ErrUnknown
	case u.Offline:
		return client.UpstreamTest{}, invalidf(
			"the upstream %s is offline according to its settings, so Pier never contacts it", u.Name)
	}
	return us.ping(ctx, u), nil
}

func (us upstreams) sync(ctx context.Context, s *httpguard.Session, in client.UpstreamName) (client.None, error) {
	return client.None{}, us.mirror.Syncer.Request(ctx, s.Who(), upstreamName(in.Name))
}

// accept applies a pending update of a mirrored tag now, without waiting for the upstream's delay to pass.
func (us upstreams) accept(
	ctx context.Context, s *httpguard.Session, in client.MoveRequest,
) (client.WaitingMove, error) {
	repo, err := oci.ParseRepo(in.Repository)
	if err != nil {
		return client.WaitingMove{}, err
	}
	repo, _ = us.mirror.Upstreams().Resolve("", repo)

	update, err := us.mirror.Updates.Accept(ctx, s.Who(), repo, oci.Tag(in.Tag), digest.Digest(in.Digest))
	s.Request.Object.Repository = string(repo)
	s.Request.Object.Digest = update.To.String()
	return us.describeUpdate(update), err
}

func (us upstreams) remove(ctx context.Context, s *httpguard.Session, in client.UpstreamRemoval) (client.None, error) {
	return client.None{}, us.mirror.Remove(ctx, s.Who(), upstreamName(in.Name), in.Force)
}
