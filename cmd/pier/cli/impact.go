package cli

import (
	"fmt"
	"strings"

	"pier/api/client"
)

// Impact shows the node's previews of a deletion, a purge or a rename.
type Impact struct {
	Session *Session
	// locked has the immutable tags that the caller may not remove, and overridden has those that the caller may.
	locked, overridden sample
}

// sample has some names from a list, and the length of the whole list.
type sample struct {
	names []string
	total int
}

// String joins as many names as may precede a question, and counts the rest.
func (s sample) String() string {
	shown := s.names[:min(len(s.names), MaxPromptDetails)]
	if omitted := s.total - len(shown); omitted > 0 {
		return strings.TrimSpace(fmt.Sprintf("%s and %d more", strings.Join(shown, ", "), omitted))
	}

	return strings.Join(shown, ", ")
}

// Add fetches the preview for a selection. It warns about the images in use, and notes the immutable tags for Summary.
func (m *Impact) Add(selected client.PreviewRequest) (client.Preview, error) {
	preview, err := m.Session.Call(client.PreviewChange, selected)
	if err != nil {
		return preview, fmt.Errorf("%s: %w", selected.Repository, err)
	}

	immutable := &m.overridden
	if preview.Locked {
		immutable = &m.locked
	}
	immutable.total += preview.Immutable

	unnamed := preview.InUse
	for _, entry := range preview.Affected {
		name := Image{Repo: selected.Repository, Tag: entry.Tag, Digest: entry.Digest}
		if entry.Immutable {
			immutable.names = append(immutable.names, name.String())
		}
		if len(entry.InUse) > 0 {
			m.Session.Warn(fmt.Sprintf("%s is %s", name, InUseIn(entry.InUse)))
			unnamed--
		}
	}

	if unnamed > 0 {
		m.Session.Warn(fmt.Sprintf("further tags and images in use in %s: %d", selected.Repository, unnamed))
	}

	if tags := preview.LosingSignature; len(tags) > 0 {
		m.Session.Warn(fmt.Sprintf("these tags of %s point at a platform of the image, and would lose a signature: %s",
			selected.Repository, sample{names: tags, total: len(tags)}))
	}

	return preview, nil
}

// AddImage is like Add for one image, and returns its description.
func (m *Impact) AddImage(repo, digest string) (string, error) {
	preview, err := m.Add(client.PreviewRequest{Repository: repo, Digests: digest})
	return NameWithTags(repo, digest, preview), err
}

// NameWithTags returns an image's name, followed by the tags that would go with it.
func NameWithTags(repo, digest string, preview client.Preview) string {
	tags := sample{total: len(preview.Affected) + preview.Omitted}
	for _, entry := range preview.Affected {
		if entry.Tag != "" {
			tags.names = append(tags.names, entry.Tag)
		}
	}

	name := Image{Repo: repo, Digest: digest}.String()
	if len(tags.names) == 0 {
		return name
	}

	return name + ", tagged " + tags.String()
}

// IsRefused reports whether an immutable tag would make the change fail.
func (m *Impact) IsRefused() bool { return m.locked.total > 0 }

// Summary names the immutable tags, followed by outcome unless they would make the change fail.
func (m *Impact) Summary(outcome string) string {
	if m.IsRefused() {
		outcome = fmt.Sprintf("immutable, and will be refused (ask an administrator): %s\n"+
			"the command would stop at the first refusal", m.locked)
	}
	if m.overridden.total > 0 {
		outcome = fmt.Sprintf("immutable, but your admin permission overrides that: %s\n%s", m.overridden, outcome)
	}

	return outcome
}

// InUseIn returns a phrase such as "in use in prod, reported 12 minutes ago".
func InUseIn(lists []client.InUse) string {
	var parts []string
	for _, l := range lists {
		parts = append(parts, "in "+l.Name+", reported "+Ago(l.Reported))
	}
	return "in use " + strings.Join(parts, ", and ")
}
