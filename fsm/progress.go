package fsm

import (
	"context"
	"slices"
	"sort"
	"sync"

	"pier/internal/model"
)

// progress is how far the state has applied the log.
type progress struct {
	mu       sync.Mutex
	applied  uint64
	changed  chan struct{}
	installs uint64

	uploads []model.Blob // the latest uploads, the oldest first
	from    uint64       // uploads is complete after this log index
}

// advance notes that queries see all entries up to index, and which blobs were uploaded since the last call.
func (p *progress) advance(index uint64, uploads []model.Blob) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.applied = max(p.applied, index)
	p.uploads = append(p.uploads, uploads...)
	if old := len(p.uploads) - maxUploads; old > maxUploads {
		p.from, p.uploads = p.uploads[old-1].Since, slices.Clone(p.uploads[old:])
	}
	p.notify()
}

// install notes that a snapshot up to index has replaced the file.
func (p *progress) install(index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.applied, p.from, p.uploads = index, index, nil
	p.installs++
	p.notify()
}

func (p *progress) notify() {
	close(p.changed)
	p.changed = make(chan struct{})
}

// AppliedIndex returns the index of the last command or configuration that can be read. Raft's no-ops don't count.
func (p *progress) AppliedIndex() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.applied
}

// Changed returns a channel that is closed after the next commit or installed snapshot. Call it before reading the
// state, so that you miss no change.
func (p *progress) Changed() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.changed
}

// Installs counts the snapshots that have replaced the file.
func (p *progress) Installs() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.installs
}

func (p *progress) waitFor(ctx context.Context, index uint64) error {
	for {
		p.mu.Lock()
		done, next := p.applied >= index, p.changed
		p.mu.Unlock()
		if done {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-next:
		}
	}
}

// maxUploads is the minimum number of recent uploads that Uploads can list.
const maxUploads = 4096

// Uploads lists the blobs that were uploaded after an index, up to the last applied index, which it returns too. The
// list is incomplete if some of these uploads are forgotten (see maxUploads), or if a snapshot has replaced the file
// since.
func (p *progress) Uploads(after uint64) (blobs []model.Blob, last uint64, complete bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	first := sort.Search(len(p.uploads), func(i int) bool { return p.uploads[i].Since > after })
	return p.uploads[first:len(p.uploads):len(p.uploads)], p.applied, after >= p.from
}
