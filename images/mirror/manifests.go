package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images"
	"pier/images/remote"
)

// fallbackMoves is how many earlier images of a tag are looked at when the upstream fails.
const fallbackMoves = 10

// Found describes the manifest that a client gets from a copy.
type Found struct {
	images.Resolved
	// Warning says why the upstream has not confirmed a tag, or is empty.
	Warning string
}

// Resolve is images.Manifests.Resolve for a copy. If fetch is set, the manifest is in the repository afterwards.
// Otherwise the result may describe one that only the upstream has. If the upstream fails, a tag resolves to its newest
// image that is whole here; without such a tag the error is a *remote.Error.
func (c *Repository) Resolve(ctx context.Context, who images.Caller, ref images.Reference, fetch bool) (Found, error) {
	rule, err := c.m.cfg.State.SignerRule(c.name)
	if err != nil {
		return Found{}, err
	}
	// The check of signatures reads the manifest, and later finds the platforms in it.
	found, err := c.find(ctx, who, ref, fetch || len(rule.Signers) > 0)
	if err == nil {
		found.Resolved, err = c.m.cfg.Images.Manifests.Admit(ctx, who, ref, found.Resolved, signatureSource{c})
	}
	return found, err
}

// find is images.Manifests.Find for a copy.
func (c *Repository) find(ctx context.Context, who images.Caller, ref images.Reference, fetch bool) (Found, error) {
	local := c.m.cfg.Images.Manifests
	here, err := local.Find(ctx, who, ref)
	if err != nil && !images.IsUnknown(err) {
		return Found{}, err
	}
	known := err == nil
	if known && ref.Tag == "" {
		return c.counted(Found{Resolved: here}, true, fetch), nil
	}
	if known && here.Stale != nil {
		found, err := c.fallBack(ctx, who, ref.Tag, here, here.Stale, fetch)
		found.Stale, found.Warning = here.Stale, ""
		return found, err
	}
	a := c.resolveInCluster(ctx, resolveRequest{Repo: c.name, Tag: ref.Tag, Digest: ref.Digest, Fetch: fetch}, here.Digest)
	switch {
	case ctx.Err() != nil:
		return Found{}, ctx.Err()
	case a.err() != nil && known:
		return c.fallBack(ctx, who, ref.Tag, here, a.err(), fetch)
	case a.NotFound:
		return Found{}, fsm.ErrManifestUnknown
	case a.Failure != nil:
		return Found{}, a.Failure
	case a.Digest == here.Digest:
		// The upstream may have failed since it confirmed the tag, and before it sent all layers.
		if err := c.upstream.stats.CheckBackoff(remote.Blobs); err != nil && !c.m.cfg.State.IsWhole(c.name, a.Digest) {
			return c.fallBack(ctx, who, ref.Tag, here, err, fetch)
		}
		return c.counted(Found{Resolved: here}, true, fetch), nil
	case !a.Stored:
		info := fsm.ManifestInfo{Digest: a.Digest, MediaType: a.MediaType, Size: a.Size}
		return Found{Resolved: images.Resolved{ManifestInfo: info}}, nil
	}
	here, err = local.Find(ctx, who, images.Reference{Repo: c.name, Digest: a.Digest})
	return c.counted(Found{Resolved: here}, false, fetch && err == nil), err
}

func (c *Repository) counted(f Found, hit, fetch bool) Found {
	if fetch {
		c.upstream.stats.count(hit, f.Size)
	}
	return f
}

// fallBack returns the newest image of a tag that is whole here. If there is none, it returns the current one: the
// client may have the layers.
func (c *Repository) fallBack(
	ctx context.Context, who images.Caller, tag fsm.Tag, current images.Resolved, cause error, fetch bool,
) (Found, error) {
	found := Found{Resolved: current, Warning: cause.Error()}
	if cause == remote.ErrNotFound {
		found.Warning = "the upstream " + c.Upstream() + " no longer has this tag"
	}
	moves, err := c.m.cfg.State.History(c.name, tag, fallbackMoves)
	for _, move := range moves {
		if move.Digest == "" { // earlier images were deleted
			break
		}
		if c.m.cfg.State.IsWhole(c.name, move.Digest) {
			found.Resolved, err = c.m.cfg.Images.Manifests.Find(ctx, who, images.Reference{Repo: c.name, Digest: move.Digest})
			break
		}
	}
	return c.counted(found, true, fetch), err
}

// resolveRequest asks the node that is in charge of a repository for a manifest: by Tag, or by Digest if Tag is empty.
type resolveRequest struct {
	Repo   fsm.Repo      `json:"repo"`
	Tag    fsm.Tag       `json:"tag,omitempty"`
	Digest digest.Digest `json:"digest,omitempty"`
	Fetch  bool          `json:"fetch,omitempty"` // store the manifest, and move the tag
}

func (q resolveRequest) ref() string { return cmp.Or(string(q.Tag), string(q.Digest)) }

// resolution says which manifest a client should get.
type resolution struct {
	remote.Manifest
	Stored   bool          `json:"stored,omitempty"` // the repository has it
	NotFound bool          `json:"notFound,omitempty"`
	Failure  *remote.Error `json:"failure,omitempty"`
	TTL      time.Duration `json:"valid"` // for how much longer
}

func (a resolution) err() error {
	if a.NotFound {
		return remote.ErrNotFound
	}
	if a.Failure != nil {
		return a.Failure
	}
	return nil
}

// newResolution returns the answer for the result of a request or a change.
func (c *Repository) newResolution(m remote.Manifest, err error) resolution {
	a := resolution{Manifest: m, NotFound: err == remote.ErrNotFound, TTL: c.upstream.ttlFor(err)}
	if err != nil && !a.NotFound && !errors.As(err, &a.Failure) {
		a.Failure = &remote.Error{Upstream: c.Upstream(), Reason: "the image can't be stored here: " + remote.Describe(err)}
	}
	return a
}

// resolveInCluster returns the answer of the node in charge. It uses an earlier answer if that agrees with current, the
// digest that the tag has here.
func (c *Repository) resolveInCluster(ctx context.Context, q resolveRequest, current digest.Digest) resolution {
	key := c.key("answer", q.ref())
	if a, _, ok := cached[resolution](c.upstream.responses, key); ok && (a.err() != nil || a.Digest == current) {
		return a
	}
	task := c.key("ask", fmt.Sprint(q.ref(), q.Fetch))
	a, err := share(ctx, &c.m.tasks, task, func(ctx context.Context) (resolution, error) {
		a, ok := c.resolveAtOwner(ctx, q)
		if !ok {
			a = c.resolveAsOwner(ctx, q)
		}
		c.upstream.responses.put(key, a, a.TTL, 0)
		return a, nil
	})
	if err != nil {
		return c.newResolution(remote.Manifest{}, err)
	}
	return a
}

// tagCheck is what the upstream said about a tag, while the tag had the digest was here.
type tagCheck struct {
	resolution
	was digest.Digest
}

// resolveAsOwner answers a question on the node in charge.
func (c *Repository) resolveAsOwner(ctx context.Context, q resolveRequest) resolution {
	if _, err := c.m.cfg.Images.Log.Wait(ctx, c.upstream.caller(), images.LatestOrStale); err != nil {
		return c.newResolution(remote.Manifest{}, err)
	}
	if q.Tag == "" && q.Fetch {
		return c.resolveDigest(ctx, q.Digest)
	}
	current, _ := c.m.cfg.State.ResolveTag(c.name, q.Tag)
	a := c.checkUpstream(ctx, q.ref(), current)
	if a.err() != nil || q.Tag == "" {
		return a
	}
	left, err := c.m.Updates.hold(ctx, c, q.Tag, current, a.Digest)
	if err != nil {
		return c.newResolution(remote.Manifest{}, err)
	}
	if left > 0 || a.Digest == current {
		return resolution{Manifest: remote.Manifest{Digest: current}, Stored: true, TTL: min(a.TTL, cmp.Or(left, a.TTL))}
	}
	remember := c.upstream.Delay > 0 && current == "" // else the tag's next image would count as its first
	if _, err := c.m.cfg.State.StatManifest(c.name, a.Digest); err != nil && !q.Fetch && !remember {
		// The client will ask for the digest next, if it needs the image.
		c.upstream.responses.addMove(c.key("tags of", a.Digest), tagMove{q.Tag, current})
		return a
	}
	if err := c.cacheManifest(ctx, a.Digest, tagMove{q.Tag, current}); err != nil {
		return c.newResolution(remote.Manifest{}, err)
	}
	a.Stored = true
	return a
}

// checkUpstream asks the upstream about a tag or a digest, unless it has answered lately.
func (c *Repository) checkUpstream(ctx context.Context, ref string, current digest.Digest) resolution {
	key := c.key("check", ref)
	// If something else has moved the tag meanwhile, the old answer must not move it back.
	if old, left, ok := cached[tagCheck](c.upstream.responses, key); ok && (current == old.was || current == old.Digest) {
		old.TTL = left
		return old.resolution
	}
	a, err := share(ctx, &c.m.tasks, key, func(ctx context.Context) (resolution, error) {
		m, err := c.upstream.registry.StatManifest(ctx, c.remoteName(), ref)
		m.Body = nil
		a := c.newResolution(m, err)
		c.upstream.responses.put(key, tagCheck{a, current}, a.TTL, 0)
		return a, nil
	})
	if err != nil {
		return c.newResolution(remote.Manifest{}, err)
	}
	return a
}

// resolveDigest stores a manifest. If clients have just learned its digest from tags, those move too.
func (c *Repository) resolveDigest(ctx context.Context, d digest.Digest) resolution {
	if old, left, ok := cached[tagCheck](c.upstream.responses, c.key("check", d)); ok && old.err() != nil {
		old.TTL = left
		return old.resolution
	}
	moves, _, _ := cached[[]tagMove](c.upstream.responses, c.key("tags of", d))
	var err error
	for _, move := range slices.Concat(moves, []tagMove{{}}) { // the last one stores the manifest if no tag may move
		if err = c.cacheManifest(ctx, d, move); err != nil && !errors.Is(err, fsm.ErrTagImmutable) {
			break
		}
	}
	a := c.newResolution(remote.Manifest{Digest: d}, err)
	if a.Stored = err == nil; !a.Stored {
		c.upstream.responses.put(c.key("check", d), tagCheck{resolution: a}, a.TTL, 0)
	}
	return a
}

// tagMove names a tag, and the digest that it must still have. The zero value moves no tag.
type tagMove struct {
	tag  fsm.Tag
	from digest.Digest // empty for a new tag
}

// cacheManifest stores a manifest for a client, and moves a tag to it.
func (c *Repository) cacheManifest(ctx context.Context, d digest.Digest, move tagMove) error {
	_, err := share(ctx, &c.m.tasks, c.key("cache", string(d)+string(move.tag)), func(ctx context.Context) (any, error) {
		m, err := c.load(ctx, d)
		if err != nil {
			return nil, err
		}
		ahead := c.upstream.selects(c.upstream.Ahead, c.name)
		var pushed time.Time
		if ahead && move.tag != "" && move.from == "" { // as if the copy ahead had come first
			record, _ := c.m.Syncer.record(c.upstream.Upstream)
			pushed = c.timeOfNewTag(ctx, m, record.notBefore(c, move.tag))
		}
		err = c.store(ctx, m, move, pushed, !ahead)
		if errors.Is(err, fsm.ErrConditionFailed) { // another request has moved the tag
			err = c.store(ctx, m, tagMove{}, time.Time{}, false)
		}
		return nil, err
	})
	return err
}

// parsedManifest is a manifest with its body.
type parsedManifest struct {
	fsm.Parsed
	digest digest.Digest
	body   []byte
	here   bool // the repository had it
}

// load reads a manifest from the repository, or downloads it if the repository has no undamaged copy.
func (r *Repository) load(ctx context.Context, d digest.Digest) (parsedManifest, error) {
	if local, err := r.m.cfg.State.Manifest(r.name, d); err == nil {
		m, err := r.parse(ctx, d, local.MediaType, local.Body)
		m.here = true
		return m, err
	}

	fetched, err := share(ctx, &r.m.tasks, r.key("get", d), func(ctx context.Context) (remote.Manifest, error) {
		return r.upstream.registry.GetManifest(ctx, r.remoteName(), d.String())
	})
	if err != nil {
		return parsedManifest{}, err
	}
	return r.parse(ctx, d, fetched.MediaType, fetched.Body)
}

// parse parses a manifest from the upstream, within the node's memory budget for parsing.
func (r *Repository) parse(ctx context.Context, d digest.Digest, mediaType string, body []byte) (parsedManifest, error) {
	permit, err := r.m.cfg.Images.Parsing.Acquire(ctx, r.upstream.caller().Source, int64(len(body)), nil)
	if err != nil {
		return parsedManifest{}, err
	}
	defer permit.Release()

	parsed, err := fsm.ParseManifest(mediaType, body)
	if err != nil {
		return parsedManifest{}, r.failure("what it sent is " + remote.Describe(err))
	}
	return parsedManifest{Parsed: parsed, digest: d, body: body}, nil
}

// store stores a manifest and moves a tag, which gets the time pushed unless that is zero. For cached, see
// fsm.CopyManifest. It returns fsm.ErrConditionFailed if the tag has changed.
func (c *Repository) store(ctx context.Context, m parsedManifest, move tagMove, pushed time.Time, cached bool) error {
	cmd := fsm.CopyManifest{Upstream: c.Upstream(), Cached: cached, Put: fsm.PutManifest{
		Repo: c.name, Digest: m.digest, MediaType: m.MediaType, Body: m.body,
	}}
	if move.tag != "" {
		cmd.Put.Tags, cmd.Put.If = []fsm.Tag{move.tag}, fsm.Condition{Absent: move.from == "", Digest: move.from}
	} else if m.here {
		return nil
	}
	if pushed.Unix() > 0 {
		cmd.Put.Pushed = uint64(pushed.UnixMilli())
	}
	err := c.propose(ctx, 4*m.Size, cmd)
	if err == nil && move.from != "" {
		err = c.m.Updates.forget(ctx, c.name, move.tag)
	}
	return err
}

func (m tagMove) addsTag() bool {
	return m.tag != "" && m.from == ""
}
