package fsm

import (
	"errors"
	"log/slog"

	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
)

// change is the write transaction in which a batch of commands is applied. Its methods are the steps that commands
// share. They are declared next to those commands, in blobs.go, tags.go and so on.
type change struct {
	*writer
	results resultLog
	quotas  quotas

	command Command // the current command, or nil until it is decoded
	index   uint64  // log index of the current command
	by      string  // name of the user who sent the current command

	// now is the leader's time at the current command, in Unix milliseconds.
	now uint64
	// latest is the highest value that the now field has ever had. Tags are ordered by latest, because it never goes
	// backwards.
	latest uint64
	// hour is the cluster hour: the number of hours that the cluster has been running. Sweep advances it.
	hour uint32

	counts    Counts
	lastEvent uint64 // sequence number of the newest event

	// uploads lists the blobs that were uploaded in this transaction, or whose object has changed.
	uploads []model.Blob
	// links lists the blobs that were uploaded or mounted in this transaction, with their repositories.
	links []linkedBlob
	// removedBlobs lists the blobs that have left the state in this transaction.
	removedBlobs []hash
	// urgent is true if the transaction contains an entry other than a push, and must be committed without delay.
	urgent bool
	// hasWebhookEvent is true if the transaction added an event while a webhook was configured.
	hasWebhookEvent bool
	// unchanged is AttachResult.Unchanged for the current command.
	unchanged bool
	// undeleting is true while a command undoes a deletion.
	undeleting bool
	// copying is true if the current command stores a manifest that someone else has written.
	copying bool
	// spared is set while a SweepExcept is applied.
	spared sparedItems

	// repos caches repository records, so that each is written only once, at the end of the transaction.
	repos map[repoID]*openRepo
	// used lists the repositories whose records the current command has accessed.
	used []repoID

	rules  cachedRules
	logger *slog.Logger
}

// Counts holds the totals for the whole registry. Commands keep them up to date.
type Counts struct {
	Repositories, Manifests, Tags, Blobs uint64
	Bytes                                int64 // total size of all blobs
}

func newChange(tx *bolt.Tx) *change {
	w := &writer{tx: tx}
	c := &change{
		writer:    w,
		results:   resultLog{writer: w, senders: make(map[model.NodeID]*sender)},
		quotas:    quotas{writer: w, hasPolicies: hasPrefix(tx, tablePolicies, nil)},
		now:       readNumber(tx, keyTime),
		latest:    readNumber(tx, keyLatest),
		hour:      uint32(readNumber(tx, keyHour)),
		lastEvent: readNumber(tx, keyLastEvent),
		repos:     make(map[repoID]*openRepo),
	}

	// New keys are appended to these tables, so their pages needn't leave space for insertions.
	tx.Bucket(tableDue).FillPercent = 1
	tx.Bucket(tableEvents).FillPercent = 1

	c.counts, _, c.err = read[Counts](tx, tableMeta, keyCounts)
	return c
}

// applyEntry applies one log entry and returns its encoded result. If the command is refused, the refusal is encoded in
// that result. A returned error means that this node can't apply the entry, and the state has to stop.
func (c *change) applyEntry(entry *raft.Log) ([]byte, error) {
	c.index = entry.Index
	c.command = nil
	c.by = ""
	c.copying = false
	c.quotas.mirroring = false
	c.quotas.scanning = false
	c.quotas.exempt = false
	c.unchanged = false

	if entry.Type == raft.LogConfiguration {
		c.urgent = true
		c.put(tableMeta, keyConfiguration, append(number(entry.Index), entry.Data...))
		return nil, c.err
	}
	if entry.Type != raft.LogCommand {
		return nil, nil
	}

	id, cmd, err := Decode(entry.Data)
	if _, unknown := errors.AsType[*UnknownCommandError](err); unknown {
		return nil, err
	}
	if err != nil {
		// Stopping would take down all nodes for good if the entry itself is malformed. If only this node fails to decode
		// it, the comparison of the nodes' states finds the difference.
		c.logger.Error("refused a command in the Raft log that can't be decoded", "index", entry.Index, "err", err)
		return encodeResult(nil, err), nil
	}

	c.command = cmd

	originalResult, err := c.results.find(id)
	if err != nil {
		return encodeResult(nil, err), nil
	}
	if originalResult != nil {
		return originalResult, nil
	}

	if !entry.AppendedAt.IsZero() {
		c.setTime(uint64(max(entry.AppendedAt.UnixMilli(), 0)))
	}
	if !TraitsOf(cmd).Has(Push) {
		c.urgent = true
	}

	result := encodeResult(cmd.apply(c))
	c.recordLevel(LevelOf(cmd))
	c.closeRepos()
	c.noteChange(cmd)

	return result, errors.Join(c.err, c.results.remember(id, result))
}

// clockSlack is the clock skew that is tolerated between leaders, in milliseconds. A larger difference means that one
// of the clocks is wrong.
const clockSlack = 5 * minute

// notBefore hides small backward steps of the clock. It returns last if now is at most clockSlack earlier than last,
// and otherwise now.
func notBefore(now, last uint64) uint64 {
	if last > now && last-now <= clockSlack {
		return last
	}
	return now
}

// setTime sets the state's time to the leader's timestamp. A small step backwards is ignored as clock skew between two
// leaders. A large step backwards is accepted, because otherwise a clock that was once far ahead would misdate all
// later changes.
func (c *change) setTime(stamp uint64) {
	c.now = notBefore(stamp, c.now)
	c.latest = max(c.latest, c.now)
}

// store writes the values that the transaction has been keeping in memory. It returns the transaction's first error.
func (c *change) store() error {
	c.putNumber(keyLatest, c.latest)
	c.putNumber(keyTime, c.now)
	c.putNumber(keyLastEvent, c.lastEvent)
	c.putNumber(keyHour, uint64(c.hour))
	c.putRecord(tableMeta, keyCounts, &c.counts)

	for repo, open := range c.repos {
		if open.changed {
			c.putRecord(tableRepos, repo.key(), &open.now)
		}
	}

	c.results.store()
	return c.storeChecksum()
}

// openRepo is a repository record that a transaction keeps in memory.
type openRepo struct {
	was     repoRecord // the record before the current command
	now     repoRecord // the record with the current command's changes
	used    uint64     // log index of the last command that accessed the record
	changed bool       // whether an earlier command in the transaction has changed the record
}

// repo returns the record of a repository, given its own ID or that of its trash. Changes to the record are stored when
// the transaction commits.
func (c *change) repo(id repoID) *repoRecord {
	id = id.live()

	open := c.repos[id]
	if open == nil {
		open = &openRepo{}
		c.getRecord(tableRepos, id.key(), &open.now)
		open.was = open.now
		c.repos[id] = open
	}

	if open.used != c.index {
		open.used = c.index
		c.used = append(c.used, id)
	}

	return &open.now
}

// peekRepo returns a copy of a repository's record. Unlike repo, it doesn't keep the record in memory until the commit.
func (c *change) peekRepo(id repoID) repoRecord {
	if open := c.repos[id.live()]; open != nil {
		return open.now
	}

	var rec repoRecord
	c.getRecord(tableRepos, id.live().key(), &rec)
	return rec
}

// closeRepos runs after each command. It updates the quota usage for the repositories that the command has changed, and
// removes the repositories that are now empty.
func (c *change) closeRepos() {
	for _, repo := range c.used {
		open := c.repos[repo]
		if open.now == open.was {
			continue
		}

		if open.now.isEmpty() && storedLevel(c.tx) >= levelAccounting {
			open.now.Bytes = 0 // Only the texts are left, which are removed with the repository.
		}

		c.quotas.countUsage(open.was, open.now)
		open.was = open.now
		open.changed = true

		if open.now.isEmpty() {
			c.removeRepo(repo, open.now)
			delete(c.repos, repo)
		}
	}

	c.used = c.used[:0]
}
