package html

import "slices"

// Rollback is an offer to point a tag at its previous image.
type Rollback struct {
	Tag string
	To  Move
}

// Space says how many bytes the images without a tag take in a repository.
type Space struct {
	// Reclaimable only waits for garbage collection, whereas the keep-untagged rule keeps Untagged.
	Reclaimable, Untagged int64
}

// IsImmutable reports whether a policy protects one of the row's tags.
func (t Tag) IsImmutable(name string) bool { return slices.Contains(t.Immutable, name) }

// Names returns all tags of the row, starting with its name.
func (t Tag) Names() []string { return slices.Concat([]string{t.Name}, t.Aliases) }

// HasChart reports whether the artifact contains a Helm chart that could be read.
func (a Artifact) HasChart() bool {
	return slices.ContainsFunc(a.Documents, func(d Document) bool { return d.Chart != nil })
}
