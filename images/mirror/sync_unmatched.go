package mirror

import (
	"errors"
	"slices"
	"sync"

	"pier/images/remote"
	"pier/images/transfer"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// These are the texts of the notes about patterns that have selected nothing.
const (
	noRepositoryMatches = `this pattern of the "ahead" setting selects nothing; ` +
		"the upstream lists no such repository with tags"
	noTagMatches = `this pattern of the "tags" setting selects nothing; no selected repository has such a tag`
)

// NamesUnmatchedPattern reports whether the note of a sync run that has this text is about a pattern that has selected
// nothing. The note's Image is then that pattern.
func NamesUnmatchedPattern(text string) bool {
	return text == noRepositoryMatches || text == noTagMatches
}

// unmatchedPatterns holds the patterns of an upstream that haven't selected anything in a sync run so far. It is safe
// for concurrent use.
type unmatchedPatterns struct {
	upstream Upstream

	mu          sync.Mutex
	ahead, tags []string
	hasSeenTags bool // Without any tags to choose from, the patterns for tags aren't to blame.
}

func newUnmatchedPatterns(u Upstream) *unmatchedPatterns {
	return &unmatchedPatterns{upstream: u, ahead: slices.Clone(u.Ahead), tags: slices.Clone(u.Tags)}
}

// recordRepository drops the patterns that select a repository.
func (p *unmatchedPatterns) recordRepository(repo oci.Repo) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.ahead = slices.DeleteFunc(p.ahead, func(text string) bool { return p.upstream.selects([]string{text}, repo) })
}

// recordListing drops the patterns that select a repository or one of its images. err is the error of the listing. The
// run reports that error, and can't tell then which tags the repository has.
func (p *unmatchedPatterns) recordListing(repo oci.Repo, listed []transfer.Image, err error) {
	if len(listed) > 0 || err != nil {
		p.recordRepository(repo)
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	p.hasSeenTags = p.hasSeenTags || len(listed) > 0
	if err != nil && !errors.Is(err, remote.ErrNotFound) {
		p.tags = nil
	}

	p.tags = slices.DeleteFunc(p.tags, func(text string) bool {
		return slices.ContainsFunc(listed, func(image transfer.Image) bool { return pattern.MatchTag(image.Tag, text) })
	})
}

// notes returns a note for each of the remaining patterns.
func (p *unmatchedPatterns) notes() []transfer.Note {
	p.mu.Lock()
	defer p.mu.Unlock()

	var notes []transfer.Note
	for _, text := range p.ahead {
		notes = append(notes, transfer.Note{Image: text, Text: noRepositoryMatches})
	}
	if !p.hasSeenTags {
		return notes
	}

	for _, text := range p.tags {
		notes = append(notes, transfer.Note{Image: text, Text: noTagMatches})
	}
	return notes
}
