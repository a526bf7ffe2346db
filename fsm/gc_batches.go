package fsm

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
	"pier/internal/pattern"
)

const (
	// readsPerRemoval is how many keys a SweepBatch may read for each record that it may remove.
	readsPerRemoval = 20
	// writesPerRemoval is how many writes count as the removal of one record, from level 3 on.
	writesPerRemoval = 20
	// requestTimeout is how long routine sweeps leave revoked leases to a forced sweep after its last batch, in
	// milliseconds. The user who asked for that sweep is then told about everything that it has freed.
	requestTimeout = minute
)

// SweepBatch is a Sweep that also limits how many keys it reads, and continues where the previous batch stopped. If it
// is limited to a repository, it reads no leases of other repositories, except for revoked ones.
//
// The command returns a SweepBatchResult. It is refused whenever its Sweep would be, and with ErrCommandInvalid if Size
// is out of range.
type SweepBatch struct {
	Sweep Sweep
	// Size is roughly how many records to remove, from 1 to 1,000.
	Size int
	// From is the Next of the previous batch, or empty for the first batch.
	From []byte
}

// SweepExcept is a SweepBatch that leaves some repositories, manifests and blobs alone. It has the same result and
// errors.
type SweepExcept struct {
	Batch  SweepBatch
	Except []oci.Repo
	// Content stays together with what it references, in its repository and in the trash. Its deleted tags don't.
	Content []RepoContent `level:"5"`
	// Namespaces stay with all their repositories, including one that has the namespace's own name.
	Namespaces []pattern.Namespace `level:"5"`
}

// RepoContent names manifests and blobs in a repository.
type RepoContent struct {
	Repo    oci.Repo
	Digests []digest.Digest
}

func (cmd SweepExcept) apply(c *change) (Result, error) {
	c.spared = make(sparedItems)
	defer func() { c.spared = nil }()

	for _, name := range cmd.Except {
		c.spared[item{repo: findRepo(c.tx, name)}] = true
	}

	for _, namespace := range cmd.Namespaces {
		c.spared[item{repo: findRepo(c.tx, oci.Repo(namespace))}] = true

		prefix := oci.Repo(namespace + "/")
		for _, rest := range keysBelow[oci.Repo](c.tx, tableNames, []byte(prefix), math.MaxInt) {
			c.spared[item{repo: findRepo(c.tx, prefix+rest)}] = true
		}
	}
	for _, content := range cmd.Content {
		repo := findRepo(c.tx, content.Repo)
		for _, d := range content.Digests {
			c.spared[manifestItem(repo, hashOf(d))] = true
			c.spared[linkItem(repo, hashOf(d))] = true
		}
	}

	return cmd.Batch.apply(c)
}

// sparedItems is what a SweepExcept leaves alone. An item without a kind stands for its whole repository.
type sparedItems map[item]bool

func (s sparedItems) has(it item) bool {
	it.repo = it.repo.live()
	return s[it] || s[item{repo: it.repo}]
}

// SweepBatchResult reports what a SweepBatch has removed.
type SweepBatchResult struct {
	Swept SweepResult
	Next  []byte // the position at which to continue, if Swept.More is set
}

func (cmd SweepBatch) apply(c *change) (Result, error) {
	if cmd.Size < 1 || cmd.Size > sweepSize {
		return nil, ErrCommandInvalid
	}

	var result SweepBatchResult
	_, err := cmd.Sweep.run(c, func(c *change) (SweepResult, error) {
		repos, err := cmd.Sweep.selectRepos(c.tx)
		if err != nil {
			return SweepResult{}, err
		}

		if cmd.Sweep.Before != 0 {
			c.put(tableMeta, keyForcedSweep, number(c.now))
		}

		result = cmd.remove(c, repos)
		return result.Swept, nil
	})

	return result, err
}

// remove expires the next items, until it has removed about Size records.
func (cmd SweepBatch) remove(c *change, repos map[repoID]bool) SweepBatchResult {
	// The items are listed first, because a write invalidates bbolt's cursors.
	candidates, next := cmd.list(c, repos)
	bytesBefore := c.counts.Bytes
	budget := cmd.Size
	removed := 0

	for _, candidate := range candidates {
		if budget <= 0 {
			next = candidate.position
			break
		}

		// Removing an earlier item may have ended or renewed this item's lease.
		it := candidate.item
		lease := leaseOf(c.tx, it)
		if lease == nil || !cmd.Sweep.endsLease(lease, c.hour) {
			continue
		}

		if it.kind == kindTag && c.shortenHistory(it.repo.live(), oci.Tag(it.name)) {
			next = candidate.position
			break
		}

		writesBefore := c.writes
		cost, gone := c.expire(it, c.weighBudget(it, budget), cmd.Sweep.modeFor(c.tx, it))
		if storedLevel(c.tx) >= levelAccounting {
			// An item takes its history along, and may revoke the leases of thousands of referrers.
			cost = max(cost, (c.writes-writesBefore)/writesPerRemoval)
		}
		budget -= cost

		if gone {
			removed++
		} else if it.kind == kindRepo {
			next = candidate.position
			break
		}
	}

	swept := SweepResult{Removed: removed, Freed: bytesBefore - c.counts.Bytes, More: next != nil}
	return SweepBatchResult{Swept: swept, Next: next}
}

// weighBudget adapts a budget to the cost of a deleted repository's records. Each blob changes a different page of
// tableDue, whereas the remaining records are adjacent and share their pages.
func (c *change) weighBudget(it item, budget int) int {
	switch {
	case it.kind != kindRepo:
		return budget
	case c.peekRepo(it.repo).Links > 0:
		return budget/2 + 1
	default:
		return 4 * budget
	}
}

// A position in a sweep consists of one of these stages, followed by a key in the stage's table.
const (
	stageDeletedRepos = iota
	stageLeases
	stageLinks
	stageDue
)

var stageTables = [][]byte{
	stageDeletedRepos: tableLeases,
	stageLeases:       tableLeases,
	stageLinks:        tableLinks,
	stageDue:          tableDue,
}

func sweepPosition(stage byte, k []byte) []byte { return append([]byte{stage}, k...) }

// duePosition returns the prefix of the positions of all leases that expire in a cluster hour.
func duePosition(hour uint32) []byte { return binary.BigEndian.AppendUint32([]byte{stageDue}, hour) }

// PublicPosition returns a form of a SweepBatchResult.Next that names no tag or digest outside the sweep's repository.
// A batch that starts there may read the leases that one command has granted a second time.
func (s Sweep) PublicPosition(position []byte) []byte {
	const untilItem = 1 + leaseBytes

	if s.Repo != "" && len(position) > untilItem && position[0] == stageDue {
		return position[:untilItem]
	}

	return position
}

// ranges returns the prefixes of the positions that the sweep has to read, in ascending order.
func (s Sweep) ranges(repos map[repoID]bool) [][]byte {
	if s.Repo == "" || s.Revoked {
		return [][]byte{{stageDue}}
	}

	var ranges [][]byte
	addLocation := func(location repoID) {
		ranges = append(ranges, sweepPosition(stageLeases, location.key()), sweepPosition(stageLinks, location.key()))
	}

	for repo := range repos {
		ranges = append(ranges, sweepPosition(stageDeletedRepos, deletedRepoItem(repo).key()))
		addLocation(repo.trash())
		if !s.Trash {
			addLocation(repo)
		}
	}
	if s.Trash {
		ranges = append(ranges, duePosition(revokedHour))
	}

	slices.SortFunc(ranges, bytes.Compare)
	return ranges
}

// sweepCandidate is an item whose lease a sweep ends.
type sweepCandidate struct {
	item     item
	position []byte
}

// list returns the next items whose leases the sweep ends, and the first unread position, which is nil at the end.
func (cmd SweepBatch) list(c *change, repos map[repoID]bool) (candidates []sweepCandidate, next []byte) {
	from := cmd.start(c)
	readsLeft := cmd.Size * readsPerRemoval

	for _, positions := range cmd.Sweep.ranges(repos) {
		start := laterPosition(positions, from)
		if !bytes.HasPrefix(start, positions) {
			continue
		}

		stage := start[0]
		cursor := c.tx.Bucket(stageTables[stage]).Cursor()

		for k, v := cursor.Seek(start[1:]); k != nil && bytes.HasPrefix(k, positions[1:]); k, v = cursor.Next() {
			it, lease := parseLeased(stage, k, v)
			if stage == stageDue && cmd.Sweep.stopsAt(lease, c.hour) {
				break
			}
			if readsLeft == 0 || len(candidates) == cmd.Size {
				return candidates, sweepPosition(stage, k)
			}
			readsLeft--

			if len(lease) == 0 || c.spared.has(it) || !cmd.Sweep.selects(it, lease, c.hour, repos) {
				continue
			}

			candidates = append(candidates, sweepCandidate{item: it, position: sweepPosition(stage, k)})
			if it.kind == kindRepo {
				readsLeft = 0 // A repository may take many batches, which would all list the same items after it.
			}
		}
	}

	return candidates, nil
}

// start returns the position at which the batch begins to read.
func (cmd SweepBatch) start(c *change) []byte {
	lastForced := readNumber(c.tx, keyForcedSweep)
	forcedSweepRuns := lastForced != 0 && lastForced <= c.now && c.now < lastForced+requestTimeout
	if cmd.Sweep.Before == 0 && forcedSweepRuns {
		return laterPosition(cmd.From, duePosition(revokedHour+1))
	}

	return cmd.From
}

func laterPosition(a, b []byte) []byte {
	if bytes.Compare(a, b) < 0 {
		return b
	}

	return a
}

// parseLeased decodes an entry in the table of a stage. The lease of a blob may be empty.
func parseLeased(stage byte, k, v []byte) (it item, lease []byte) {
	switch stage {
	case stageDue:
		return parseItem(k[leaseBytes:]), k[:leaseBytes]
	case stageLinks:
		return linkItem(leadingRepo(k), hash(k[repoBytes:])), v
	default:
		return parseItem(k), v
	}
}
