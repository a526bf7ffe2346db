package admin

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"pier/api/access"
	"pier/api/client"
	"pier/fsm"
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

// maxRounds limits the sweeps of collect. While clients push, every sweep may find layers that have just arrived.
const maxRounds = 10

// collect sweeps until a sweep removes nothing, since a layer can only be removed after the manifests that reference
// it. Then all nodes remove the files.
func (c collection) collect(
	ctx context.Context, s *access.Session, in client.CollectRequest,
) (client.Collected, error) {
	var out client.Collected
	for round, removed := 0, -1; removed != 0 && round < maxRounds; round++ {
		removed = 0
		for sweep := (fsm.Sweep{Before: c.state.AppliedIndex() + 1, Repo: fsm.Repo(in.Repository), Trash: in.Trash}); ; {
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
	d, err := fsm.ParseDigest(in.Digest)
	if err != nil {
		return nil, err
	}
	out := []client.Reason{}
	err = s.EachRepository(ctx, "", "", func(name fsm.Repo) (bool, error) {
		reasons, err := c.state.WhyIn(name, d)
		for _, r := range reasons {
			to := client.Reason{Repository: string(r.Repo), Until: r.Until}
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
