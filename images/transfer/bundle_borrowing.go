package transfer

import (
	"context"
	"path"
	"strings"
	"sync"
)

// readerComparer is implemented by a Destination that knows who can read its repositories.
type readerComparer interface {
	// AddsReaders reports whether anyone but the caller can read the repository to, and not the repository from.
	AddsReaders(ctx context.Context, from, to string) (bool, error)
}

// borrowing decides where an incremental bundle may get the layers that it omits. A bundle only claims that an earlier
// one has delivered a layer, and can make that claim about any team's private layer. It is safe for concurrent use.
type borrowing struct {
	options     ImportOptions
	destination Destination
	// harmless caches the destination's answers for pairs of repositories.
	harmless sync.Map
}

// allows reports whether a layer may pass from one repository to another. Unless the user trusts the bundle, it must
// reach no new reader. Readers can be added later, so it also stays in its innermost namespace, unless the user has
// chosen what the import covers.
func (b *borrowing) allows(ctx context.Context, from, to string) bool {
	if b.options.ShareLayers {
		return true
	}

	isChosen := len(b.options.Patterns) > 0 || strings.Trim(b.options.As, "/") != ""
	comparer, knowsReaders := b.destination.(readerComparer)
	if !knowsReaders || (!isChosen && path.Dir(from) != path.Dir(to)) {
		return false
	}

	pair := [2]string{from, to}
	if isHarmless, isKnown := b.harmless.Load(pair); isKnown {
		return isHarmless.(bool)
	}

	addsReaders, err := comparer.AddsReaders(ctx, from, to)
	if err != nil {
		return false
	}

	b.harmless.Store(pair, !addsReaders)
	return !addsReaders
}
