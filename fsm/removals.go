package fsm

import (
	"slices"
	"sort"

	"github.com/opencontainers/go-digest"
)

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
