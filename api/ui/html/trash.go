package html

import (
	"slices"

	"pier/api/client"
)

// TrashItem is a deleted tag, image or repository.
type TrashItem struct {
	client.Deleted
	// MayRestore and MayPurge make the page offer the Restore and Purge buttons.
	MayRestore bool
	MayPurge   bool
}

// Trash is the page that lists what was deleted from the repositories that match a pattern.
type Trash struct {
	Pattern string
	// Tags is a tag pattern, and Since is a period such as 2h. Each narrows the list unless it is empty.
	Tags, Since string
	Items       []TrashItem
	// Next is the URL of the next page. It is empty on the last page.
	Next string
	// MayEmpty makes the page offer to empty the trash. It is set if the page covers a single repository or the whole
	// registry, and the visitor has the admin permission there.
	MayEmpty bool
}

// Restorable returns the repositories in which the visitor can restore listed tags under their old names.
func (t Trash) Restorable() []string {
	var repos []string
	for _, item := range t.Items {
		if item.Tag != "" && item.MayRestore && !item.Taken {
			repos = append(repos, item.Repository)
		}
	}

	return slices.Compact(repos)
}

func (Trash) page() string { return "trash" }
