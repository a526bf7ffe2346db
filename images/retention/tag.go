package retention

import (
	"bytes"
	"cmp"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
)

// Tag is the part of an fsm.TagInfo that the rules read. All tags of a repository are in memory at once, and there may
// be hundreds of thousands, so every byte counts.
type Tag struct {
	Tag    oci.Tag
	Digest digest.Digest
	// Rank changes whenever the tag is pushed, and is lower for a later push.
	Rank [fsm.RankBytes]byte
	// Unused counts the hours since the tag was last pushed or pulled; see fsm.TagInfo.
	Unused uint32

	sinceRestore uint32 // in hours, if isRestored is set
	isRestored   bool   // whether the tag was restored or rolled back
	isCopy       bool   // whether the tag was imported with an earlier date of its own
	pushed       int64  // in Unix milliseconds
}

// NewTag returns what the rules need to know about a tag.
func NewTag(info fsm.TagInfo) Tag {
	tag := Tag{
		Tag:          info.Tag,
		Digest:       info.Digest,
		Unused:       info.Unused,
		sinceRestore: info.SinceRestore,
		isRestored:   info.IsRestored,
		isCopy:       info.Pushed.Before(info.Time),
		pushed:       info.Pushed.UnixMilli(),
	}
	copy(tag.Rank[:], info.Rank)

	return tag
}

// Pushed returns when the tag was last pushed, or the date with which it was imported.
func (t Tag) Pushed() time.Time { return time.UnixMilli(t.pushed).UTC() }

// isJustRestored reports whether the tag was restored or rolled back within the policy's undo period. No rule deletes
// or counts such a tag.
func (t Tag) isJustRestored(policy fsm.Policy) bool {
	return t.isRestored && t.sinceRestore < cmp.Or(policy.Undo, fsm.DefaultUndo)
}

// CompareByAge orders tags as fsm.State.TagsByTime does: the most recently pushed first, and then by name.
func (t Tag) CompareByAge(other Tag) int {
	return cmp.Or(bytes.Compare(t.Rank[:], other.Rank[:]), cmp.Compare(t.Tag, other.Tag))
}

// Interner lets equal strings share their memory, such as the digests of an image's tags.
type Interner[S ~string] map[S]S

// Intern returns the first string that was passed to it and equals text.
func (known Interner[S]) Intern(text S) S {
	if first, found := known[text]; found {
		return first
	}

	known[text] = text
	return text
}
