package admin

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"pier/api/access"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
)

// collection reports on garbage collection, and runs it on request.
type collection struct {
	node        access.Node
	state       *fsm.State
	changes     *changeQueue
	removeFiles func(context.Context) (int64, error)
}

func (c collection) routes() []route {
	return []route{
		answer(client.GetCollection, latest(c.getCollection)),
		answer(client.Collect, c.collect),
		answer(client.Purge, latest(c.purge)),
		answer(client.Why, latest(c.why)),
		answerPeer("/collect", func(r *http.Request) (client.None, error) {
			_, err := c.removeFiles(r.Context())
			return client.None{}, err
		}),
	}
}

func (c collection) getCollection(
	ctx context.Context, s *access.Session, _ client.None,
) (out client.Collection, err error) {
	done, err := c.state.Collection()
	if err != nil {
		return out, err
	}
	out = client.Collection{
		Since: fsm.FromMillis(done.Time), Removed: done.Removed, Freed: done.Freed,
		TotalRemoved: done.TotalRemoved, TotalFreed: done.TotalFreed, Next: []client.Reclaimable{},
	}
	most := make(map[time.Time]int64) // for each day, the largest size that one repository frees
	add := func(name fsm.Repo, when time.Time, bytes int64) {
		day := when.Truncate(24 * time.Hour)
		i := slices.IndexFunc(out.Next, func(r client.Reclaimable) bool { return r.When.Truncate(24 * time.Hour).Equal(day) })
		if i < 0 {
			i = len(out.Next)
			out.Next = append(out.Next, client.Reclaimable{When: when})
		}
		out.Next[i].Bytes += bytes
		if bytes > most[day] {
			most[day], out.Next[i].Repository = bytes, string(name)
		}
	}
	err = s.EachRepository(ctx, "", "", func(name fsm.Repo) (bool, error) {
		days, err := c.state.Reclaimable(name)
		for _, day := range days {
			add(name, day.When, day.Bytes)
		}
		return err == nil, err
	})
	for after, more := "", true; more && err == nil; more = after != "" {
		var deleted []fsm.Deleted
		deleted, after, err = c.state.DeletedRepositories(after, pageSize, s.MayPull)
		for _, d := range deleted {
			add(d.Repo, d.Until, d.ImageSize)
		}
	}
	slices.SortFunc(out.Next, func(x, y client.Reclaimable) int { return x.When.Compare(y.When) })
	return out, err
}

// maxRounds limits the rounds of sweep. While clients push, every sweep may find layers that have just arrived.
const maxRounds = 10

func (c collection) collect(
	ctx context.Context, s *access.Session, in client.CollectRequest,
) (client.Collected, error) {
	if err := checkUntagged(c.state, fsm.Repo(in.Repository)); err != nil {
		return client.Collected{}, err
	}
	return c.sweep(ctx, s, fsm.Sweep{Repo: fsm.Repo(in.Repository), Trash: in.Trash}, 0)
}

// maxShared limits the layers of a purged image that are checked for other uses.
const maxShared = 20_000

func (c collection) purge(ctx context.Context, s *access.Session, in client.PurgeRequest) (client.Collected, error) {
	repo := fsm.Repo(in.Repository)
	d, err := fsm.ParseDigest(in.Digest)
	if err != nil {
		return client.Collected{}, err
	}
	layers, err := c.state.LayersOf(repo, d, maxShared)
	if err == nil {
		_, err = c.changes.propose(ctx, s, fsm.Purge{Repo: repo, Digest: d})
	}
	if err != nil {
		return client.Collected{}, err
	}
	out, err := c.sweep(ctx, s, fsm.Sweep{Repo: repo, Revoked: true}, 1)
	for _, layer := range layers {
		_, gone := c.state.Blob(repo, layer)
		if s.MayPullAll() {
			_, gone = c.state.BlobByDigest(layer)
		}
		if gone == nil {
			out.Shared = append(out.Shared, layer.String())
		}
	}
	return out, err
}

// sweep repeats a sweep until it removes nothing, since a layer can only be removed after the manifests that reference
// it. Then all nodes remove the files. The call has already removed the given number of items.
func (c collection) sweep(
	ctx context.Context, s *access.Session, sweep fsm.Sweep, already int,
) (client.Collected, error) {
	out := client.Collected{Removed: already}
	for round, removed := 0, -1; removed != 0 && round < maxRounds; round++ {
		removed = 0
		for sweep.Before = c.state.AppliedIndex() + 1; ; {
			answer, err := c.changes.propose(ctx, s, sweep)
			if errors.Is(err, fsm.ErrNameUnknown) && out.Removed+removed > 0 {
				break // an earlier sweep emptied and removed the repository
			}
			if err != nil {
				return out, err
			}
			done := answer.(fsm.SweepAnswer)
			removed += done.Removed
			out.Freed += done.Freed
			if !done.More {
				break
			}
		}
		out.Removed += removed
	}
	if !s.MayPullAll() {
		out.Freed = 0 // the number would reveal whether hidden repositories have the same blobs
	}
	nodes, err := c.state.Nodes()
	if err != nil {
		return out, err
	}
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, n := range nodes {
		all.Go(func() {
			var err error
			if n.ID == c.node.ID {
				_, err = c.removeFiles(ctx)
			} else {
				err = askPeer(ctx, c.node, n.ID, "/collect", &client.None{})
			}
			if err == nil {
				return
			}
			c.node.Logger.Warn("a node can't remove the files of deleted images now", "peer", n.ID, "err", err)
			mu.Lock()
			defer mu.Unlock()
			out.Waiting = append(out.Waiting, n.Name)
		})
	}
	all.Wait()
	slices.Sort(out.Waiting)
	return out, nil
}

func (c collection) why(ctx context.Context, s *access.Session, in client.WhyRequest) ([]client.Reason, error) {
	usage, err := images.ReadUsage(c.state)
	if err != nil {
		return nil, err
	}
	if in.Tag != "" {
		return c.whyTag(s, fsm.Repo(in.Repository), fsm.Tag(in.Tag), usage)
	}
	short, err := parseShortDigest(in.Digest)
	if err != nil {
		return nil, err
	}
	out := []client.Reason{}
	err = s.EachRepository(ctx, in.Repository, "", func(name fsm.Repo) (bool, error) {
		reasons, err := c.reasons(name, short, s.MayPush(name), usage)
		for _, r := range reasons {
			r.Tags = slices.DeleteFunc(r.Tags, func(t fsm.Tag) bool { return s.HidesTag(name, t) })
			if len(r.Tags) == 0 && !s.MayPush(name) { // a shared layer would lead to the digests of deleted images
				continue
			}
			to := client.Reason{Repository: string(r.Repo), Until: r.Until, InUse: r.inUse}
			for _, m := range r.Path {
				to.Path = append(to.Path, m.String())
			}
			for _, t := range r.Tags {
				to.Tags = append(to.Tags, string(t))
			}
			out = append(out, to)
		}
		return len(out) < pageSize, err
	})
	return out, err
}

// whyTag returns the one reason for a tag. A repository that the caller may not pull seems to lack the tag.
func (c collection) whyTag(s *access.Session, repo fsm.Repo, tag fsm.Tag, usage images.Usage) ([]client.Reason, error) {
	d, err := c.state.ResolveTag(repo, tag)
	if err != nil || !s.MayPull(repo) || s.HidesTag(repo, tag) {
		return nil, cmp.Or(err, fsm.ErrManifestUnknown)
	}
	uses := clientUses(usage.Of(repo, tag, d))
	return []client.Reason{{Repository: string(repo), Tags: []string{string(tag)}, InUse: uses}}, nil
}

// usedReason is a reason, with the lists that have the content or the manifests of its path in use.
type usedReason struct {
	fsm.Reason
	inUse []client.InUse
}

// reasons returns why a repository has the content with a digest that may be short.
func (c collection) reasons(
	name fsm.Repo, short fsm.ShortDigest, past bool, usage images.Usage,
) (out []usedReason, err error) {
	found, err := c.state.CompleteDigest(name, short, past)
	for _, d := range found {
		reasons, failed := c.state.WhyIn(name, d)
		err = errors.Join(err, failed)
		for _, r := range reasons {
			lists := usage.Of(name, "", d)
			for i := 0; i < len(r.Path) && len(lists) == 0; i++ {
				lists = usage.Of(name, "", r.Path[i])
			}
			out = append(out, usedReason{r, clientUses(lists)})
		}
	}
	return out, err
}
