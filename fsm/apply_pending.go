package fsm

import (
	"context"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/internal/oci"
)

// Clients ask whether a blob exists before and after each upload, and then send a manifest that lists the blobs. If
// those lookups saw only the state file, each would force a commit with two fsyncs. They therefore also see the blobs
// that the open transaction has added, which are called pending. That is safe for two reasons:
//
//   - The transaction contains only entries that Raft has committed, so they are applied again after a crash.
//   - Between two batches it contains only pushes, which neither remove blobs nor change permissions. The state file
//     and the pending blobs together therefore give the exact blobs of a repository.
//
// The pending blobs are kept in a list, so that a lookup never waits for the write lock and a slow disk.

// linkedBlob records that a blob was added to a repository.
type linkedBlob struct {
	repo oci.Repo
	blob model.Blob
}

// notePending publishes the blobs of the open transaction, whose last entry is at index. The transaction must contain
// only pushes.
func (p *progress) notePending(index uint64, links []linkedBlob) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.pendingIndex = index
	p.pending = links
	p.wakeWaiters()
}

// PendingBlobs returns the blobs that pushes have added to a repository, but that other queries can't see yet. The
// result, together with any later query, covers the log up to the returned index. Call PendingBlobs before that query,
// because a commit in between moves the blobs to the state file.
func (s *State) PendingBlobs(name oci.Repo) (blobs map[digest.Digest]model.Blob, index uint64) {
	p := &s.applier.progress
	p.mu.Lock()
	defer p.mu.Unlock()

	blobs = make(map[digest.Digest]model.Blob)
	for _, link := range p.pending {
		if link.repo == name {
			blobs[link.blob.Digest] = link.blob
		}
	}

	return blobs, max(p.applied, p.pendingIndex)
}

type acceptPendingKey struct{}

// AcceptPending returns a context with which WaitApplied forces no commit, and returns as soon as PendingBlobs covers
// the entry. The caller may then rely on the blobs of repositories and on permissions, but not on manifests or tags.
func AcceptPending(ctx context.Context) context.Context {
	return context.WithValue(ctx, acceptPendingKey{}, true)
}
