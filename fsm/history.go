package fsm

import (
	"bytes"
	"math"
	"slices"

	bolt "go.etcd.io/bbolt"
)

// recentMoves is how many moves of a tag are always kept. An older one is kept while it can be undone, unless a recent
// move has the same image. So no number of moves makes a tag forget an image within the time of Policy.Undo.
const recentMoves = 100

// addHistory adds a move to the tag's history.
func (c *change) addHistory(r repoID, t Tag, h hash, pushed uint64) {
	m := move{Digest: h, Time: c.now, Pushed: pushed, Hour: c.hour, By: c.by}
	var manifest manifestRecord
	if h != "" && c.getRecord(bucketManifests, r.key(string(h)), &manifest) {
		m.MediaType, m.Size, m.ImageSize = manifest.MediaType, manifest.Size, manifest.ImageSize
	}
	p := r.key(string(t), separator)
	if k, v := c.tx.Bucket(bucketHistory).Cursor().Seek(p); bytes.HasPrefix(k, p) {
		var last move
		c.noteError(decode(v, &last))
		m.Time = notBefore(m.Time, last.Time+1)
		if last.Hour != c.hour { // at most once an hour, since it reads all keys
			c.dropExpired(p, c.undoOf(r))
		}
	}
	c.putRecord(bucketHistory, slices.Concat(p, number(^c.index)), &m)
	c.dropRepeated(p)
}

// dropRepeated removes the newest move that is no longer recent, if it is a deletion or a recent move has its image.
func (c *change) dropRepeated(p []byte) {
	var recent [][]byte
	cur := c.tx.Bucket(bucketHistory).Cursor()
	k, v := cur.Seek(p)
	for ; bytes.HasPrefix(k, p) && len(recent) < recentMoves; k, v = cur.Next() {
		recent = append(recent, v)
	}
	if !bytes.HasPrefix(k, p) {
		return
	}
	var m move
	c.noteError(decode(v, &m))
	if slices.ContainsFunc(recent, func(record []byte) bool { return bytes.Contains(record, []byte(m.Digest)) }) {
		c.del(bucketHistory, bytes.Clone(k))
	}
}

// dropExpired removes the moves that aren't recent, and that another move replaced more than undo hours ago.
func (c *change) dropExpired(p []byte, undo uint32) {
	keys := keysBelow[string](c.tx, bucketHistory, p, math.MaxInt)
	for i := len(keys) - 1; i >= recentMoves; i-- {
		var next move
		if c.getRecord(bucketHistory, slices.Concat(p, []byte(keys[i-1])), &next); c.hour < next.Hour+undo {
			return
		}
		c.del(bucketHistory, slices.Concat(p, []byte(keys[i])))
	}
}

// dropHistory removes the history of a tag.
func (c *change) dropHistory(r repoID, t Tag) {
	p := r.key(string(t), separator)
	for _, k := range keysBelow[string](c.tx, bucketHistory, p, math.MaxInt) {
		c.del(bucketHistory, append(bytes.Clone(p), k...))
	}
}

// readHistory returns at most n moves of a tag, the newest first.
func readHistory(tx *bolt.Tx, r repoID, t Tag, n int) (out []move, err error) {
	p := r.key(string(t), separator)
	cur := tx.Bucket(bucketHistory).Cursor()
	for k, v := cur.Seek(p); bytes.HasPrefix(k, p) && len(out) < n; k, v = cur.Next() {
		var m move
		if err := decode(v, &m); err != nil {
			return nil, err
		}
		out = append(out, m)
	}
	return out, nil
}

// MaxHistory is how many moves of a tag a client gets at most.
const MaxHistory = 10_000

// History returns at most n moves of a tag, the newest first. It works for deleted tags too, as long as they can be
// restored.
func (s *State) History(r Repo, t Tag, n int) ([]Move, error) {
	return query(s, func(tx *bolt.Tx) ([]Move, error) {
		moves, err := readHistory(tx, findRepo(tx, r), t, n)
		out := make([]Move, 0, len(moves))
		for _, m := range moves {
			out = append(out, m.public())
		}
		return out, err
	})
}
