package blobsync

import (
	"cmp"
	"time"

	"pier/internal/model"
)

// pending tracks a blob that this node should hold but lacks.
type pending struct {
	blob   model.Blob
	number uint64    // a sequence number, in the order in which blobs were found to be missing
	since  time.Time // when the blob began to count as missing

	started time.Time     // when the latest download began, or zero while the blob is queued
	failing bool          // whether the last download has failed, and the blob is still needed here
	backoff time.Duration // how long to wait after the next failed download
	due     time.Time     // when to retry the download, or zero before the first attempt
	retry   *time.Timer   // puts the blob back in the queue when the retry is due

	// lostSince is when all nodes first confirmed that they lack the blob. It is zero while some node may have it.
	lostSince time.Time
	// onlyInTrash is true if the blob is lost, but only deleted images reference it.
	onlyInTrash bool
	// displaced is true if other nodes keep all the blob's replicas, because this disk has no space for it.
	displaced bool
	// refused is true if this disk has refused the last download, for example because the blob doesn't fit.
	refused bool
	// batched is true if a batch has failed to deliver the blob, so that it needs its own download.
	batched bool

	nextReread    time.Time // when to check the blob's quarantined file again
	rereadBackoff time.Duration
	nextRefetch   time.Time // when to ask an upstream for the lost blob again
}

// isArriving reports whether the blob was uploaded so recently that it is normal for this node not to have it yet.
func (p *pending) isArriving() bool {
	return !p.displaced && time.Since(p.since) <= model.UploadGrace
}

// isOverdue reports whether the blob is neither a new upload, nor known to be lost, nor refused by this disk.
func (p *pending) isOverdue() bool {
	return !p.isArriving() && !p.refused && !p.displaced && p.lostSince.IsZero()
}

// stalls reports whether a download with the given number of bytes is too slow. A retry gets no head start.
func (p *pending) stalls(received int64) bool {
	if p.started.IsZero() {
		return p.failing
	}

	elapsed := time.Since(p.started)
	if !p.failing {
		elapsed -= stallDelay
	}
	return float64(received) <= stallRate*elapsed.Seconds()
}

// isUntried reports whether the blob has yet to get a download of its own.
func (p *pending) isUntried() bool { return p.due.IsZero() }

// queue is a priority queue of blobs to download, and implements heap.Interface. Blobs that haven't been tried yet come
// first, from the smallest to the largest. Retries follow in the order in which they became due.
type queue []*pending

func (q queue) Len() int      { return len(q) }
func (q queue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *queue) Push(p any)   { *q = append(*q, p.(*pending)) }

func (q queue) Less(i, j int) bool {
	return cmp.Or(
		q[i].due.Compare(q[j].due),
		cmp.Compare(q[i].blob.Size, q[j].blob.Size),
		cmp.Compare(q[i].number, q[j].number),
	) < 0
}

func (q *queue) Pop() any {
	last := len(*q) - 1
	p := (*q)[last]
	(*q)[last] = nil
	*q = (*q)[:last]
	return p
}
