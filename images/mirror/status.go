package mirror

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"
	"time"

	"pier/fsm"
	"pier/images"
	"pier/images/remote"
)

// peerTimeout is how long this node waits for another node's statistics.
const peerTimeout = 2 * time.Second

// maxFailing is how many failing repositories an Activity lists.
const maxFailing = 20

// Activity describes the traffic between an upstream and one or all nodes, since those nodes started. Nodes send it to
// each other as JSON.
type Activity struct {
	Counters
	Contact   remote.Contact   `json:"Contact"`
	RateLimit remote.RateLimit `json:"RateLimit"`
	// Copying is the progress of the current sync run, or nil if none is running.
	Copying *Progress `json:"Copying"`
	// Failing lists the first 20 repositories that fail while the upstream as a whole works, by their names in Pier.
	Failing []remote.FailingRepository `json:"Failing"`
	// MoreFailing is how many repositories Failing leaves out. Each node that leaves a repository out counts it.
	MoreFailing int `json:"MoreFailing"`
}

// addFailing merges repositories into the Failing field. For each repository, it keeps the backoff that ends last.
func (a *Activity) addFailing(more []remote.FailingRepository) {
	all := slices.Concat(a.Failing, more)
	slices.SortFunc(all, func(x, y remote.FailingRepository) int {
		return cmp.Or(cmp.Compare(x.Name, y.Name), y.Until.Compare(x.Until))
	})
	all = slices.CompactFunc(all, func(x, y remote.FailingRepository) bool { return x.Name == y.Name })

	a.Failing = all[:min(len(all), maxFailing)]
	a.MoreFailing += len(all) - len(a.Failing)
}

// add merges the activity of another node into a.
func (a *Activity) add(other Activity) {
	a.Hits += other.Hits
	a.Misses += other.Misses
	a.HitBytes += other.HitBytes
	a.FetchedBytes += other.FetchedBytes
	a.Fallbacks += other.Fallbacks
	a.MoreFailing += other.MoreFailing
	a.addFailing(other.Failing)

	if other.Contact.Time.After(a.Contact.Time) {
		a.Contact = other.Contact
	}
	if other.RateLimit.Time.After(a.RateLimit.Time) {
		a.RateLimit = other.RateLimit
	}
	if other.Copying != nil {
		a.Copying = other.Copying
	}
}

// Activity returns this node's activity for each upstream, by name. It omits offline upstreams.
func (m *Mirror) Activity() map[string]Activity {
	all := make(map[string]Activity)
	for name, c := range m.settings().clients {
		activity := c.stats.activity()
		activity.Copying = m.Syncer.progress(name)

		failing := c.stats.FailingRepositories()
		for i := range failing {
			failing[i].Name = path.Join(c.As, failing[i].Name)
		}
		activity.addFailing(failing)

		all[name] = activity
	}
	return all
}

// Status describes an upstream across the whole cluster. It includes the upstream's password, so don't send it to
// clients as it is.
type Status struct {
	Upstream
	Activity
	// Repositories, Images and Bytes count the mirrored repositories, their tags and their size. For an offline upstream,
	// they cover all repositories below its prefix.
	Repositories, Images int
	Bytes                int64
	Sync                 SyncState
	// Waiting is the number of pending tag updates.
	Waiting int
}

// Status describes all upstreams, ordered by name. It omits the activity of nodes that don't respond, and fails only if
// this node's state can't be read.
func (m *Mirror) Status(ctx context.Context) ([]Status, error) {
	activity := m.clusterActivity(ctx)

	var all []Status
	for _, u := range m.Upstreams() {
		record, err := m.Syncer.record(u)
		if err != nil {
			return nil, err
		}

		updates, err := m.Updates.List(u.Name)
		if err != nil {
			return nil, err
		}

		stored, err := m.measure(u)
		if err != nil {
			return nil, err
		}

		all = append(all, Status{
			Upstream:     u,
			Activity:     activity[u.Name],
			Repositories: stored.repositories,
			Images:       stored.tags,
			Bytes:        stored.bytes,
			Sync:         record.SyncState,
			Waiting:      len(updates),
		})
	}
	return all, nil
}

// clusterActivity adds up the activity of all nodes that respond, by upstream name.
func (m *Mirror) clusterActivity(ctx context.Context) map[string]Activity {
	totals := m.Activity()
	if len(totals) == 0 {
		return totals
	}

	for _, reported := range askPeers[map[string]Activity](ctx, m, m.cfg.Peers.Nodes(), "activity") {
		for name, activity := range reported {
			total := totals[name]
			total.add(activity)
			totals[name] = total
		}
	}
	return totals
}

// reportPulls makes all nodes record their recent pulls in the state, so that an eviction sees which images are in use.
// Errors are ignored, because they only make the order of eviction less exact.
func (m *Mirror) reportPulls(ctx context.Context) {
	gatherCtx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()

	_, _ = m.cfg.Images.Leases.GatherPulls(gatherCtx)
	_ = m.cfg.Log.Current(ctx)
}

// footprint is how much the cluster stores for an upstream. A layer counts once for each repository that has it.
type footprint struct {
	repositories, tags int
	bytes              int64
}

func (m *Mirror) measure(u Upstream) (footprint, error) {
	var total footprint
	err := m.eachRepository(u, func(info fsm.RepoInfo) error {
		if u.Offline || info.Upstream == u.Name {
			total.repositories++
			total.tags += int(info.Tags)
			total.bytes += info.Bytes
		}
		return nil
	})
	return total, err
}

// eachRepository calls visit for every repository below an upstream's prefix, whether it is mirrored or not.
func (m *Mirror) eachRepository(u Upstream, visit func(fsm.RepoInfo) error) error {
	prefix := strings.TrimPrefix(u.As+"/", "/")

	for name, err := range m.cfg.State.AllRepositories(prefix, "") {
		if err != nil {
			return err
		}

		info, err := m.cfg.State.RepoInfo(name)
		if images.IsUnknown(err) {
			continue // The repository was deleted after it was listed.
		}
		if err != nil {
			return err
		}

		if err := visit(info); err != nil {
			return err
		}
	}
	return nil
}
