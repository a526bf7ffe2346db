package mirror

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/oci"
)

// Mirrored content may use the part of a quota that pushes leave free. It never counts against a push (see
// fsm.SeparateMirrorQuotas), it is reserved before a download starts, and it is evicted when the quota is full.

// quotaHeadroom is the inverse of the share of a quota that an eviction frees beyond what is needed, so that the next
// downloads need no eviction.
const quotaHeadroom = 10

// quotas keeps mirrored repositories within the quotas of policies. It is safe for concurrent use.
type quotas struct {
	m *Mirror

	mu       sync.Mutex
	reserved map[addition]int   // the number of requests that hold each reservation
	refused  map[string]refusal // the last refused reservation, by policy key

	evicting *semaphore.Weighted  // a lock that is held during an eviction
	futile   map[string]time.Time // when an eviction last failed, by policy key; guarded by evicting
}

// addition is a blob or a manifest that is about to be stored in a mirrored repository.
type addition struct {
	repo   oci.Repo
	digest digest.Digest
	bytes  int64 // how much the addition counts against a quota
}

// shortfall says how many bytes an addition lacks under the quota of one policy.
type shortfall struct {
	policy fsm.PolicyUse
	bytes  int64
}

// refusal records when an addition didn't fit in a quota, and how large that quota was in bytes.
type refusal struct {
	time  time.Time
	quota int64
}

func newQuotas(m *Mirror) *quotas {
	return &quotas{
		m:        m,
		reserved: make(map[addition]int),
		refused:  make(map[string]refusal),
		evicting: semaphore.NewWeighted(1),
		futile:   make(map[string]time.Time),
	}
}

// reserveBlob reserves quota for a blob that the repository is about to fetch; see quotas.reserve.
func (r *Repository) reserveBlob(ctx context.Context, b model.Blob) (release func(), err error) {
	// The upstream chooses the size, so keep sums of sizes from overflowing.
	const maxSize = 1 << 50
	return r.m.quotas.reserve(ctx, addition{repo: r.name, digest: b.Digest, bytes: min(b.Size, maxSize) + fsm.EntrySize})
}

// reserve sets quota aside for an addition until release is called, and evicts other images if necessary. Reservations
// of the same addition count once. reserve returns fsm.ErrQuota if too little can be evicted.
func (q *quotas) reserve(ctx context.Context, a addition) (release func(), err error) {
	release = func() { q.release(a) }

	lacking, err := q.tryReserve(a)
	if err != nil || lacking.bytes == 0 {
		return release, err
	}

	if err := q.evicting.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer q.evicting.Release(1)

	for {
		lacking, err := q.tryReserve(a)
		if err != nil || lacking.bytes == 0 {
			return release, err
		}

		// A futile eviction queries the upstream about every image, so don't repeat it for each request.
		name := lacking.policy.Key()
		if lacking.bytes > lacking.policy.Used || time.Since(q.futile[name]) < evictInterval {
			q.noteRefusal(lacking.policy)
			return nil, fsm.ErrQuota
		}

		if err := q.evict(ctx, lacking, a); err != nil {
			q.futile[name] = time.Now()
		}
	}
}

func (q *quotas) noteRefusal(policy fsm.PolicyUse) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.refused[policy.Key()] = refusal{time: time.Now(), quota: policy.Quota}
}

// FullQuotas returns the patterns of the policies whose present quotas have made this node refuse mirrored content
// within the given period.
func (m *Mirror) FullQuotas(period time.Duration) []string {
	policies, _ := m.cfg.State.Policies() // A node that can't read its state has greater problems to report.

	m.quotas.mu.Lock()
	defer m.quotas.mu.Unlock()

	var patterns []string
	for _, policy := range policies {
		last := m.quotas.refused[policy.Key()]
		if last.quota == policy.Quota && time.Since(last.time) < period {
			patterns = append(patterns, policy.Pattern)
		}
	}
	return patterns
}

// tryReserve makes a reservation if all quotas have space for it. Otherwise it returns what one of them lacks.
func (q *quotas) tryReserve(a addition) (shortfall, error) {
	q.mu.Lock()
	defer q.mu.Unlock()

	policies, err := q.m.cfg.State.MatchingPolicies(string(a.repo))
	if err != nil {
		return shortfall{}, err
	}

	for _, policy := range policies {
		if policy.Quota == 0 || q.reserved[a] > 0 || q.isLinked(a) {
			continue
		}

		if excess := policy.Used + q.reservedUnder(policy) + a.bytes - policy.Quota; excess > 0 {
			return shortfall{policy: policy, bytes: excess}, nil
		}
	}

	q.reserved[a]++
	return shortfall{}, nil
}

// reservedUnder adds up the reservations that a policy's usage doesn't include yet. The caller must hold q.mu.
func (q *quotas) reservedUnder(policy fsm.PolicyUse) int64 {
	var total int64
	for a := range q.reserved {
		if policy.Matches(a.repo) && !q.isLinked(a) {
			total += a.bytes
		}
	}
	return total
}

func (q *quotas) isLinked(a addition) bool {
	_, err := q.m.cfg.State.Blob(a.repo, a.digest)
	return err == nil
}

func (q *quotas) release(a addition) {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.reserved[a]--
	if q.reserved[a] == 0 {
		delete(q.reserved, a)
	}
}

// evict frees what a quota lacks, and some headroom. If the space is needed for an addition, evict spares the image
// that the addition belongs to, and evicts nothing unless that can be enough.
func (q *quotas) evict(ctx context.Context, lacking shortfall, neededFor addition) error {
	want := goal{bytes: lacking.bytes + lacking.policy.Quota/quotaHeadroom}
	if neededFor.digest != "" {
		want.least = lacking.bytes
	}

	isOwnImage := q.m.evictor.imageOf(neededFor.repo, neededFor.digest)
	want.spares = func(img candidate) bool {
		return isOwnImage(img) || !lacking.policy.Matches(img.repo.name)
	}

	usedBefore := q.usage(lacking.policy)
	err := q.m.evictor.evict(ctx, slices.Collect(maps.Values(q.m.settings().clients)), want)

	freed := usedBefore - q.usage(lacking.policy)
	if err == nil || freed > 0 {
		q.m.evictor.announceGarbage(ctx)
	}
	if freed >= lacking.bytes {
		return nil // At most the headroom is missing.
	}
	return err
}

// usage returns how many bytes count against a policy's quota now.
func (q *quotas) usage(policy fsm.PolicyUse) int64 {
	current, _ := q.m.cfg.State.MatchingPolicies(policy.Pattern) // After an error, nothing counts as freed.
	for _, other := range current {
		if other.Key() == policy.Key() {
			return other.Used
		}
	}
	return policy.Used
}

// topImage follows the newest references to a blob or a manifest up to the image that no index lists.
func (m *Mirror) topImage(repo oci.Repo, d digest.Digest) digest.Digest {
	for {
		parent, _ := m.cfg.State.NewestParent(repo, d)
		if parent == "" {
			return d
		}
		d = parent
	}
}

// exceeded returns the quotas from which mirrored content has to be evicted, because pushes have taken its space or the
// quota was lowered.
func (q *quotas) exceeded() []shortfall {
	policies, _ := q.m.cfg.State.Policies() // If the state can't be read, nothing can be evicted either.

	var all []shortfall
	for _, policy := range policies {
		if policy.Quota == 0 {
			continue
		}

		mirrored, _ := q.m.cfg.State.MirroredUsage(policy.Key())
		if excess := min(policy.Used-policy.Quota, mirrored); excess > 0 {
			all = append(all, shortfall{policy: policy, bytes: excess})
		}
	}
	return all
}
