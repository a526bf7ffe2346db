package report

import (
	"errors"
	"runtime"

	"pier/internal/limits"
)

const (
	// unpackOverhead is how many bytes a turn needs for decompressing.
	unpackOverhead = 64 << 10
	// memoryPerResult is how many bytes it takes to merge and to judge one finding or statement for one platform, and
	// aliasKeysSize is what each further ID of a finding adds.
	memoryPerResult = 160
	aliasKeysSize   = 80
)

// errNoMemory means that a document doesn't fit into a turn together with those before it.
var errNoMemory = errors.New("the documents are too large for this node's memory")

// loading adds the entries to documents, of which only the headers have been read, for the duration of one turn.
type loading struct {
	*reading
	withPackages bool

	wanted   []*Attached
	isWanted map[*Attached]bool
	// size is how many bytes the entries of the wanted documents take, and work how many the caller needs to use them.
	size, work int64

	// failed holds errNoMemory, or an error that matches ErrPending, for each document that has got no entries.
	failed map[*Attached]error
	turn   *limits.Permit
	// rescue ends the turn if a panic keeps the caller from calling done. The node survives a panic in a request.
	rescue runtime.Cleanup
}

// load waits for a turn, and adds the entries to documents. If they don't all fit, the first ones are preferred. A
// document must be listed once for each platform that it counts for. The caller must call done, and must not wait for
// another turn before that.
func (r *reading) load(documents []*Attached, withPackages bool) *loading {
	l := &loading{
		reading:      r,
		withPackages: withPackages,
		isWanted:     make(map[*Attached]bool),
		failed:       make(map[*Attached]error),
	}
	for _, document := range documents {
		l.want(document)
	}
	if len(l.wanted) == 0 {
		return l
	}

	packed, err := l.begin()
	if err != nil {
		for _, document := range l.wanted {
			l.failed[document] = err
		}
		return l
	}

	l.unpackAll(packed)
	return l
}

// done removes the entries again, and ends the turn.
func (l *loading) done() {
	for _, document := range l.wanted {
		document.dropEntries()
	}

	l.rescue.Stop()
	l.turn.Release()
}

// want selects a document, unless it has nothing to load or can't be loaded.
func (l *loading) want(document *Attached) {
	l.work += memoryPerResult * int64(document.contents.findings+document.contents.statements)

	size := document.contents.size
	if l.withPackages {
		size += document.contents.packagesSize
	}
	if size == 0 || l.isWanted[document] || l.failed[document] != nil {
		return
	}

	if len(l.wanted) > 0 && l.size+size > l.budget.maxLoaded {
		l.failed[document] = errNoMemory
		return
	}

	if _, isCached := l.cache.whole.Get(document.source.key()); !isCached {
		if err := l.prepare(document.source); err != nil {
			l.failed[document] = err
			return
		}
	}

	l.size += size
	l.wanted = append(l.wanted, document)
	l.isWanted[document] = true
}

// begin waits for a turn that is also large enough to parse the documents that the cache lacks. It returns the packed
// entries of the others.
func (l *loading) begin() (map[cacheKey][]byte, error) {
	_, need := l.lookUp()

	// The cache can drop a document during the wait. The need then grows, which it can do only once for each document.
	for {
		turn, err := l.awaitTurn(need)
		if err != nil {
			return nil, err
		}

		packed, currentNeed := l.lookUp()
		if currentNeed <= need || l.budget.isLarge(need) {
			l.turn = turn
			l.rescue = runtime.AddCleanup(l, (*limits.Permit).Release, turn)
			return packed, nil
		}

		turn.Release()
		need = currentNeed
	}
}

// lookUp returns the packed entries that the cache has now, and how many bytes a turn needs if it starts with those.
func (l *loading) lookUp() (map[cacheKey][]byte, int64) {
	packed := make(map[cacheKey][]byte)
	var parseMemory int64

	for _, document := range l.wanted {
		key := document.source.key()
		if result, ok := l.cache.whole.Get(key); ok {
			packed[key] = result.entries
		} else {
			parseMemory = max(parseMemory, document.contents.parseMemory)
		}
	}
	return packed, unpackOverhead + l.size + max(l.work, parseMemory)
}

// unpackAll parses all missing documents before it unpacks any, so that the memory for both steps doesn't add up.
func (l *loading) unpackAll(packed map[cacheKey][]byte) {
	for _, document := range l.wanted {
		key := document.source.key()
		if packed[key] != nil {
			continue
		}

		result := l.parse(document.source, maxElements, document.contents.parseMemory)
		packed[key] = result.entries
		if result.err != nil {
			l.failed[document] = result.err
		}
	}

	for _, document := range l.wanted {
		if l.failed[document] != nil {
			continue
		}

		if err := unpack(packed[document.source.key()], document.Report, l.withPackages); err != nil {
			l.failed[document] = pending(err)
		}
		if document.Kind == KindSBOM {
			document.Findings = nil // See attachment.annotated.
		}
	}
}

// firstFailure returns the error of the first of the documents that has got no entries, or nil.
func (l *loading) firstFailure(documents []*Attached) error {
	for _, document := range documents {
		if err := l.failed[document]; err != nil {
			return err
		}
	}
	return nil
}
