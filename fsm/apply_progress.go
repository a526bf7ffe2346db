package fsm

import (
	"context"
	"slices"
	"sort"
	"sync"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// progress tracks how much of the log is visible to queries, and wakes up the goroutines that wait for more.
type progress struct {
	mu       sync.Mutex
	applied  uint64
	changed  chan struct{}
	installs uint64

	// pending lists the blobs that the open transaction has added up to the log index pendingIndex. See
	// apply_pending.go.
	pending      []linkedBlob
	pendingIndex uint64
	// advanced is closed when applied or pendingIndex changes.
	advanced chan struct{}

	// uploads lists the most recently uploaded blobs, oldest first.
	uploads []model.Blob
	// from is the log index at which uploads begins: the list contains every upload after that index.
	from uint64

	// removals lists the blobs that have left the state after the log index removalsFrom, oldest first.
	removals     []removal
	removalsFrom uint64
}

// advance records that all entries up to index are committed, and adds the blobs that were uploaded since the last
// call.
func (p *progress) advance(index uint64, uploads []model.Blob) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.applied = max(p.applied, index)
	p.uploads = append(p.uploads, uploads...)

	// Trimming copies the list, so let the list grow to twice its minimum length first.
	if excess := len(p.uploads) - maxUploads; excess > maxUploads {
		p.from = p.uploads[excess-1].Since
		p.uploads = slices.Clone(p.uploads[excess:])
	}

	p.notify()
}

// install records that the state file was replaced with a snapshot that ends at index.
func (p *progress) install(index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.applied = index
	p.from = index
	p.uploads = nil
	p.removalsFrom = index
	p.removals = nil
	p.installs++

	p.notify()
}

// notify announces that the state file has changed, and now contains the blobs that were pending.
func (p *progress) notify() {
	p.pending = nil
	p.pendingIndex = 0
	p.wakeWaiters()

	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *progress) wakeWaiters() {
	close(p.advanced)
	p.advanced = make(chan struct{})
}

// AppliedIndex returns the log index of the last command or configuration that queries can see. Raft's no-op entries
// don't advance it.
func (s *State) AppliedIndex() uint64 { return s.applier.appliedIndex() }

func (p *progress) appliedIndex() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.applied
}

// Changed returns a channel that is closed after the next commit or snapshot installation. Call it before you read the
// state, so that you don't miss a change in between.
func (s *State) Changed() <-chan struct{} {
	p := &s.applier.progress
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.changed
}

// Installs returns how many times a snapshot has replaced the state file since Open.
func (s *State) Installs() uint64 {
	p := &s.applier.progress
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.installs
}

// waitFor waits until the entry at index is committed or, with acceptPending, until PendingBlobs covers it.
func (p *progress) waitFor(ctx context.Context, index uint64, acceptPending bool) error {
	for {
		p.mu.Lock()
		reached := p.applied >= index || (acceptPending && p.pendingIndex >= index)
		advanced := p.advanced
		p.mu.Unlock()

		if reached {
			return nil
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-advanced:
		}
	}
}

// maxUploads is the number of recent uploads that remain in memory when their list is trimmed.
const maxUploads = 4096

// Uploads returns the blobs that were uploaded after the given log index, oldest first, and the last applied index. The
// caller must not modify the list. Only recent uploads are kept in memory, so complete is false if the given index is
// too old, or if it precedes the last restart or snapshot installation.
//
// A blob whose object has become stored or suspect is listed too, as if it had been uploaded at that index.
func (s *State) Uploads(after uint64) (blobs []model.Blob, last uint64, complete bool) {
	p := &s.applier.progress
	p.mu.Lock()
	defer p.mu.Unlock()

	first := sort.Search(len(p.uploads), func(i int) bool { return p.uploads[i].Since > after })
	return slices.Clip(p.uploads[first:]), p.applied, after >= p.from
}

// maxRemovals is the number of recently removed blobs that remain in memory when their list is trimmed.
const maxRemovals = 1 << 15

// removal records that a blob has left the state.
type removal struct {
	blob  hash
	index uint64 // the last log index of the transaction that removed the blob
}

// noteRemovals records the blobs that the transaction ending at index has removed. It must be called before advance.
func (p *progress) noteRemovals(index uint64, blobs []hash) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, h := range blobs {
		p.removals = append(p.removals, removal{blob: h, index: index})
	}

	// Trimming copies the list, so let the list grow to twice its minimum length first.
	if excess := len(p.removals) - maxRemovals; excess > maxRemovals {
		p.removalsFrom = p.removals[excess-1].index
		p.removals = slices.Clone(p.removals[excess:])
	}
}

// Removals returns the blobs that have left the state after the given log index, and the last applied index. The list
// may include blobs that left slightly earlier, or that were uploaded again. Only recent removals are kept in memory,
// so complete is false if the given index is too old, or if it precedes the last restart or snapshot installation.
func (s *State) Removals(after uint64) (blobs []digest.Digest, last uint64, complete bool) {
	p := &s.applier.progress
	p.mu.Lock()
	defer p.mu.Unlock()

	first := sort.Search(len(p.removals), func(i int) bool { return p.removals[i].index > after })
	for _, removed := range p.removals[first:] {
		blobs = append(blobs, removed.blob.digest())
	}

	return blobs, p.applied, after >= p.removalsFrom
}
