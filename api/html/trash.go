package html

import "pier/api/client"

// TrashItem is a deleted tag, image or repository.
type TrashItem struct {
	client.Deleted
	// MayRestore offers to restore it. Taken says that its name is in use again, so that it can be restored only under
	// another name.
	MayRestore, Taken bool
	MayPurge          bool
}

// Trash lists what was deleted in the repositories of a pattern. Next is the address of the next page, or empty.
type Trash struct {
	Pattern  string
	Items    []TrashItem
	Next     string
	MayEmpty bool // the pattern is one repository or empty, and the visitor has the right admin on that
}

func (Trash) page() string { return "trash" }
