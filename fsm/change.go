package fsm

import (
	"errors"

	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
)

// change is the transaction of a batch of commands. Its methods are the steps that several commands share, each in the
// file of its noun.
type change struct {
	*writer
	results resultLog
	quotas  quotas

	index   uint64
	now     uint64 // the state's time, ms since 1970; see setTime
	latest  uint64 // the highest time that the state has had; it orders the tags
	hour    uint32 // number of hours that the cluster has run, see Sweep
	by      string // the user that sent the current command
	counts  Counts
	uploads []model.Blob // uploaded in this transaction
	urgent  bool         // commit at once, since the batch has an entry that isn't a push

	lastEvent       uint64 // the number of the newest event
	hasWebhookEvent bool   // a webhook waits for an event of this transaction

	repos    map[repoID]*openRepo // written once, at the end of the batch
	used     []repoID             // by the current command
	rules    cachedRules          // see policyOf
	leaveOut func(error)          // see Config
}

// Counts says how much the registry contains. Each command updates it.
type Counts struct {
	Repositories, Manifests, Tags, Blobs uint64
	Bytes                                int64
}

func newChange(tx *bolt.Tx) *change {
	w := &writer{tx: tx}
	c := &change{
		writer: w, results: resultLog{w, make(map[model.NodeID]*sender)},
		quotas: quotas{w, hasPrefix(tx, bucketPolicies, nil)},
		now:    readNumber(tx, keyTime), latest: readNumber(tx, keyLatest),
		hour: uint32(readNumber(tx, keyHour)), repos: make(map[repoID]*openRepo),
		lastEvent: readNumber(tx, keyLastEvent),
	}
	tx.Bucket(bucketDue).FillPercent = 1 // new keys are appended, so the pages need no free space
	tx.Bucket(bucketEvents).FillPercent = 1
	c.counts, _, c.err = read[Counts](tx, bucketMeta, keyCounts)
	return c
}

// applyEntry applies one log entry and returns its encoded answer, also for a refused command. After an error the
// state has to stop.
func (c *change) applyEntry(l *raft.Log) ([]byte, error) {
	c.index, c.by = l.Index, ""
	if l.Type == raft.LogConfiguration {
		c.urgent = true
		return nil, c.tx.Bucket(bucketMeta).Put(keyConfiguration, append(number(l.Index), l.Data...))
	}
	if l.Type != raft.LogCommand {
		return nil, nil
	}
	id, cmd, err := Decode(l.Data)
	if unknown := new(UnknownCommandError); errors.As(err, &unknown) {
		return nil, err
	}
	if err != nil {
		return encodeResult(nil, err), nil
	}
	known, err := c.results.find(id)
	if err != nil {
		return encodeResult(nil, err), nil
	}
	if known != nil {
		return known, nil
	}
	if !l.AppendedAt.IsZero() {
		c.setTime(uint64(max(l.AppendedAt.UnixMilli(), 0)))
	}
	c.urgent = c.urgent || !IsPush(cmd)
	answer := encodeResult(cmd.apply(c))
	c.closeRepos()
	return answer, errors.Join(c.err, c.results.remember(id, answer))
}

// clockSlack is how far the clocks of leaders may differ, in ms. Beyond that, one of them is wrong.
const clockSlack = 5 * minute

// notBefore returns now, or last if that is slightly later.
func notBefore(now, last uint64) uint64 {
	if last > now && last-now <= clockSlack {
		return last
	}
	return now
}

// setTime follows the leader's clock. The state's time doesn't go back for a small difference between two leaders. It
// does after a wrong clock, which would otherwise date all later changes.
func (c *change) setTime(stamp uint64) {
	c.now = notBefore(stamp, c.now)
	c.latest = max(c.latest, c.now)
}

func (c *change) store() error {
	putNumber(c.tx, keyLatest, c.latest)
	putNumber(c.tx, keyTime, c.now)
	putNumber(c.tx, keyLastEvent, c.lastEvent)
	putNumber(c.tx, keyHour, uint64(c.hour))
	c.putRecord(bucketMeta, keyCounts, &c.counts)
	for r, open := range c.repos {
		if open.changed {
			c.putRecord(bucketRepos, r.key(), &open.now)
		}
	}
	c.results.store()
	return c.err
}

// openRepo has a repository's record before the current command (was), and after the command's changes (now).
type openRepo struct {
	was, now repoRecord
	used     uint64 // index of the last command that used it
	changed  bool   // by an earlier command of the batch
}

// repo returns the record of a repository.
func (c *change) repo(r repoID) *repoRecord {
	r = r.live()
	open := c.repos[r]
	if open == nil {
		open = &openRepo{}
		c.getRecord(bucketRepos, r.key(), &open.now)
		open.was = open.now
		c.repos[r] = open
	}
	if open.used != c.index {
		open.used = c.index
		c.used = append(c.used, r)
	}
	return &open.now
}

// peekRepo returns a repository without holding it in memory until the commit.
func (c *change) peekRepo(r repoID) (rec repoRecord) {
	if open := c.repos[r.live()]; open != nil {
		return open.now
	}
	c.getRecord(bucketRepos, r.live().key(), &rec)
	return rec
}

// closeRepos updates the used bytes in policies for the repositories that the current command has changed, and removes
// those that are empty now.
func (c *change) closeRepos() {
	for _, r := range c.used {
		open := c.repos[r]
		if open.now == open.was {
			continue
		}
		c.quotas.countUsage(open.was, open.now)
		open.was, open.changed = open.now, true
		if open.now.isEmpty() {
			c.removeRepo(r, open.now)
			delete(c.repos, r)
		}
	}
	c.used = c.used[:0]
}
