package fsm

import (
	bolt "go.etcd.io/bbolt"
)

// change is the transaction of a batch of commands. It keeps the first write error, which ends the batch. Commands
// write through its methods, so that no write error is lost.
type change struct {
	tx      *bolt.Tx
	index   uint64
	now     uint64 // the state's time, ms since 1970
	hour    uint32 // number of hours that the cluster has run, see Sweep
	by      string // the user that sent the current command
	counts  Counts
	uploads []Blob // uploaded in this transaction
	writes  int    // estimated number of pages that this transaction changes
	urgent  bool   // commit at once, since the batch has an entry that isn't a push

	// The batch writes these once, at its end.
	repos   map[repoID]*openRepo
	senders map[NodeID]*sender

	used  []repoID    // by the current command
	rules cachedRules // see policyOf
	// policies is false if there are no policies, so pushes needn't look for them.
	policies bool
	err      error
	leaveOut func(error) // see Config
}

// Counts says how much the registry contains. Each command updates it.
type Counts struct {
	Repositories, Manifests, Tags, Blobs uint64
	Bytes                                int64
}

func newChange(tx *bolt.Tx) *change {
	c := &change{
		tx: tx, now: readNumber(tx, keyTime), hour: uint32(readNumber(tx, keyHour)), repos: make(map[repoID]*openRepo),
		senders: make(map[NodeID]*sender), policies: hasPrefix(tx, bucketPolicies, nil),
	}
	tx.Bucket(bucketDue).FillPercent = 1 // new keys are appended, so the pages need no free space
	c.counts, _, c.err = read[Counts](tx, bucketMeta, keyCounts)
	return c
}

func (c *change) store() error {
	putNumber(c.tx, keyTime, c.now)
	putNumber(c.tx, keyHour, uint64(c.hour))
	c.putRecord(bucketMeta, keyCounts, &c.counts)
	for r, open := range c.repos {
		if open.changed {
			c.putRecord(bucketRepos, r.key(), &open.now)
		}
	}
	for id, p := range c.senders {
		c.putRecord(bucketSenders, []byte(id), p)
	}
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
		c.record(bucketRepos, r.key(), &open.now)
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
	c.record(bucketRepos, r.live().key(), &rec)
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
		c.countUsage(open.was, open.now)
		open.was, open.changed = open.now, true
		if open.now.isEmpty() {
			c.removeRepo(r, open.now)
			delete(c.repos, r)
		}
	}
	c.used = c.used[:0]
}

func (c *change) get(bucket, k []byte) []byte { return valueOf(c.tx, bucket, k) }

func (c *change) has(bucket, k []byte) bool { return c.tx.Bucket(bucket).Get(k) != nil }

func (c *change) put(bucket, k, v []byte) {
	if v == nil {
		v = []byte{} // until the commit, bbolt would return nil for it, as for a key that isn't there
	}
	c.writes += 1 + len(v)/pageSize
	c.keep(c.tx.Bucket(bucket).Put(k, v))
}

// putLarge stores a value that may be large. The key must not exist yet.
func (c *change) putLarge(bucket, k, v []byte) {
	c.writes += 1 + len(v)/pageSize
	c.keep(putLarge(c.tx, bucket, k, v))
}

// keep records err unless an earlier error was recorded.
func (c *change) keep(err error) {
	if err != nil && c.err == nil {
		c.err = err
	}
}

func (c *change) putRecord(bucket, k []byte, v any) {
	data, err := encode(v)
	c.keep(err)
	c.put(bucket, k, data)
}

// putLargeRecord stores a record that may be large. The key must not exist yet.
func (c *change) putLargeRecord(bucket, k []byte, v any) {
	data, err := encode(v)
	c.keep(err)
	c.putLarge(bucket, k, data)
}

func (c *change) record(bucket, k []byte, v any) bool {
	data := c.get(bucket, k)
	if data == nil {
		return false
	}
	c.keep(decode(data, v))
	return true
}

func (c *change) del(bucket, k []byte) {
	c.writes++
	c.keep(deleteValue(c.tx, bucket, k))
}
