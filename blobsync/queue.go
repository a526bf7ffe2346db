package blobsync

import (
	"cmp"
	"time"

	"pier/internal/model"
)

// pending is a missing blob.
type pending struct {
	blob        model.Blob
	number      uint64 // rises with each blob that is noted as missing
	since       time.Time
	backoff     time.Duration // after the next failure
	due         time.Time     // when to try again; zero: not tried yet
	lostSince   time.Time     // since when no node has the blob; zero: a node may have it
	onlyInTrash bool          // it is lost, and only deleted images need it
	// displaced says that other nodes keep all replicas, since this disk has no room.
	displaced bool
	retry     *time.Timer // queues the blob when it is due

	nextReread    time.Time // when to read its file in quarantine again
	rereadBackoff time.Duration
	nextRefetch   time.Time // when to ask an upstream for the lost blob again
}

// isArriving reports whether the blob is a new upload that is expected here any moment.
func (p *pending) isArriving() bool { return !p.displaced && time.Since(p.since) <= model.UploadGrace }

// queue has the blobs to download next. Blobs that weren't tried yet are first, ordered by size. Failed ones follow,
// ordered by the time of their next try. It implements heap.Interface.
type queue []*pending

func (q queue) Len() int      { return len(q) }
func (q queue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *queue) Push(p any)   { *q = append(*q, p.(*pending)) }

func (q queue) Less(i, j int) bool {
	return cmp.Or(q[i].due.Compare(q[j].due), cmp.Compare(q[i].blob.Size, q[j].blob.Size)) < 0
}

func (q *queue) Pop() any {
	last := len(*q) - 1
	p := (*q)[last]
	(*q)[last] = nil
	*q = (*q)[:last]
	return p
}
