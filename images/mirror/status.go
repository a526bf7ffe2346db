package mirror

import (
	"context"
	"strings"
	"sync"
	"time"

	"pier/fsm"
	"pier/images/remote"
	"pier/internal/model"
)

// peerTimeout is how long this node waits for the figures of another one.
const peerTimeout = 2 * time.Second

// Activity is what nodes have seen of an upstream since they started.
type Activity struct {
	Counters
	Contact   remote.Contact   `json:"Contact"`
	RateLimit remote.RateLimit `json:"RateLimit"`
	// Copying is the pass that is under way, or nil.
	Copying *Progress `json:"Copying"`
}

// add adds what another node has seen.
func (a *Activity) add(b Activity) {
	a.Hits, a.Misses = a.Hits+b.Hits, a.Misses+b.Misses
	a.HitBytes, a.FetchedBytes = a.HitBytes+b.HitBytes, a.FetchedBytes+b.FetchedBytes
	if b.Contact.Time.After(a.Contact.Time) {
		a.Contact = b.Contact
	}
	if b.RateLimit.Time.After(a.RateLimit.Time) {
		a.RateLimit = b.RateLimit
	}
	if b.Copying != nil {
		a.Copying = b.Copying
	}
}

// Activity returns what this node has seen, by the name of the upstream. Offline upstreams are left out.
func (m *Mirror) Activity() map[string]Activity {
	all := make(map[string]Activity)
	for name, c := range m.settings().clients {
		a := c.stats.activity()
		a.Copying = m.Syncer.progress(name)
		all[name] = a
	}
	return all
}

// Status describes an upstream in the whole cluster. It has the upstream's password.
type Status struct {
	Upstream
	Activity
	// These count what is here. For an offline upstream, they count all repositories below its prefix.
	Repositories, Images int
	Bytes                int64
	Sync                 SyncState
	Waiting              int // moves
}

// Status describes all upstreams by the local state. It leaves out the activity of nodes that don't answer.
func (m *Mirror) Status(ctx context.Context) ([]Status, error) {
	activity := m.Activity()
	var mu sync.Mutex
	if len(activity) > 0 {
		m.eachPeer(func(id model.NodeID) {
			var other map[string]Activity
			_ = m.post(ctx, id, "activity", peerTimeout, nil, &other)
			mu.Lock()
			defer mu.Unlock()
			for name, b := range other {
				a := activity[name]
				a.add(b)
				activity[name] = a
			}
		})
	}
	var all []Status
	for _, u := range m.Upstreams() {
		s := Status{Upstream: u, Activity: activity[u.Name]}
		record, err := m.Syncer.record(u)
		if err != nil {
			return nil, err
		}
		moves, err := m.Updates.List(u.Name)
		if err != nil {
			return nil, err
		}
		if s.Repositories, s.Images, s.Bytes, err = m.size(u); err != nil {
			return nil, err
		}
		s.Sync, s.Waiting = record.SyncState, len(moves)
		all = append(all, s)
	}
	return all, nil
}

// eachPeer calls do for all other nodes that are up, at the same time.
func (m *Mirror) eachPeer(do func(model.NodeID)) {
	var work sync.WaitGroup
	defer work.Wait()
	for _, n := range m.cfg.Peers.Nodes() {
		if n.Up && n.ID != m.cfg.Peers.ID() {
			work.Go(func() { do(n.ID) })
		}
	}
}

// reportPulls makes all nodes record their pulls in the state, so that an eviction sees what is in use. A node that
// doesn't answer only makes the order less exact.
func (m *Mirror) reportPulls(ctx context.Context) {
	m.eachPeer(func(id model.NodeID) { _ = m.post(ctx, id, "pulls", peerTimeout, nil, new(any)) })
	_ = m.cfg.Images.Leases.ReportPulls(ctx)
	_ = m.cfg.Log.Current(ctx)
}

// size counts the copies of an upstream, their tags, and their bytes. A layer counts in each repository that has it.
func (m *Mirror) size(u Upstream) (repositories, tags int, bytes int64, err error) {
	err = m.eachRepository(u, func(info fsm.RepoInfo) error {
		if u.Offline || info.Upstream == u.Name {
			repositories, tags, bytes = repositories+1, tags+int(info.Tags), bytes+info.Bytes
		}
		return nil
	})
	return repositories, tags, bytes, err
}

// eachRepository calls visit for the repositories below the prefix of an upstream.
func (m *Mirror) eachRepository(u Upstream, visit func(fsm.RepoInfo) error) error {
	prefix := strings.TrimPrefix(u.As+"/", "/")
	for after, more := "", true; more; {
		names, next, err := m.cfg.State.Repositories(prefix, after, 1000)
		if err != nil {
			return err
		}
		for _, name := range names {
			after = strings.TrimPrefix(string(name), prefix)
			if info, err := m.cfg.State.RepoInfo(name); err == nil { // else it was deleted a moment ago
				if err := visit(info); err != nil {
					return err
				}
			}
		}
		more = next
	}
	return nil
}
