package overview

import (
	"cmp"
	"context"
	"hash/maphash"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/images"
	"pier/images/inspect"
	"pier/images/report"
	"pier/internal/oci"
)

// ListedImage is an image in one of the lists of a SecurityView. Its Tag is empty if the image has none.
type ListedImage struct {
	images.Reference
	ScanState
	InUse bool
}

// ImageList is a sorted selection of the images in a SecurityView. Images that are in use come first.
type ImageList struct {
	view    *SecurityView
	entries []listEntry
}

type listEntry struct {
	repo  *viewedRepo
	image *countedImage
}

// isInUse reports whether an image is in use, as far as the viewer may know. Even its place in a list would tell.
func (v *SecurityView) isInUse(image *countedImage) bool { return v.showsUse && image.inUse }

// WithSeverity lists the images that have a finding of the given severity, the worst first.
func (v *SecurityView) WithSeverity(severity report.Severity) ImageList {
	matches := func(image *countedImage) bool { return image.scan != nil && image.tally().Worst[severity] > 0 }
	return v.list(matches, func(a, b *countedImage) int { return b.scan.Counts.Compare(a.scan.Counts) })
}

// Incomplete lists the images that Tally.Incomplete counts. Those that nobody has tried to scan come last.
func (v *SecurityView) Incomplete() ImageList {
	// Those can be most of the registry, and are already in order, so sorting the others around them would be slow.
	isLast := func(i *countedImage) bool { return i.scan == nil && !v.isInUse(i) }
	isFirst := func(i *countedImage) bool { return i.isIncomplete() && !isLast(i) }

	list := v.list(isFirst, func(a, b *countedImage) int { return trueFirst(a.scan != nil, b.scan != nil) })
	list.entries = v.appendEntries(list.entries, isLast)
	return list
}

// Unsigned lists the images that Tally.Unsigned counts.
func (v *SecurityView) Unsigned() ImageList {
	return v.list(func(image *countedImage) bool { return image.unsigned }, keepOrder)
}

// Occurrences lists the images whose reports name a vulnerability.
type Occurrences struct {
	// Dismissed has the images in which every finding of the vulnerability was dismissed, and Affected the others.
	Affected, Dismissed ImageList
	// NotSearched counts the images that are in neither list, because the overview had no room for their findings.
	NotSearched int
}

// Aliases returns the other IDs that the reports in the view give to a vulnerability.
func (v *SecurityView) Aliases(ctx context.Context, id string) []string {
	ctx, cancel := inspect.WithPageTimeout(ctx, countTimeout)
	defer cancel()

	key := v.overview.keyOf(id) | linkedBit
	sources := v.list(func(i *countedImage) bool {
		return i.scan != nil && (hasKey(i.scan.open, key) || hasKey(i.scan.dismissed, key))
	}, keepOrder)

	var aliases []string
	for _, image := range sources.Slice(0, min(sources.Len(), maxAliasSources)) {
		aliases = v.addAliases(ctx, aliases, image.Reference, id)
	}
	return aliases
}

// addAliases adds the other IDs that one image's reports give to a vulnerability, and keeps the first maxAliases.
func (v *SecurityView) addAliases(ctx context.Context, aliases []string, image images.Reference, id string) []string {
	summary, done := v.overview.reports.Summarize(ctx, report.Selection{Repo: image.Repo, Image: image.Digest})
	defer done()

	for _, result := range summary.Named(id) {
		if result.LinksIDs() {
			aliases = append(aliases, result.Names()...)
		}
	}

	slices.Sort(aliases)
	aliases = slices.DeleteFunc(slices.Compact(aliases), func(alias string) bool { return strings.EqualFold(alias, id) })
	return slices.Clone(aliases[:min(len(aliases), maxAliases)])
}

func hasKey(sorted []vulnerabilityKey, key vulnerabilityKey) bool {
	_, found := slices.BinarySearch(sorted, key)
	return found
}

// Occurrences finds a vulnerability by any of the given IDs, ignoring case.
func (v *SecurityView) Occurrences(ids ...string) Occurrences {
	var wanted []vulnerabilityKey
	for _, id := range ids {
		key := v.overview.keyOf(id)
		wanted = append(wanted, key, key|linkedBit)
	}
	isIn := func(keys []vulnerabilityKey) bool {
		return slices.ContainsFunc(wanted, func(key vulnerabilityKey) bool { return hasKey(keys, key) })
	}

	isAffected := func(i *countedImage) bool { return i.scan != nil && isIn(i.scan.open) }
	isDismissed := func(i *countedImage) bool { return i.scan != nil && isIn(i.scan.dismissed) && !isIn(i.scan.open) }
	isNotIndexed := func(i *countedImage) bool { return i.scan != nil && i.scan.notIndexed }

	return Occurrences{
		Affected:    v.list(isAffected, keepOrder),
		Dismissed:   v.list(isDismissed, keepOrder),
		NotSearched: v.list(isNotIndexed, keepOrder).Len(),
	}
}

// list selects images. Those that compare as equal stay sorted by repository and tag.
func (v *SecurityView) list(include func(*countedImage) bool, compare func(a, b *countedImage) int) ImageList {
	entries := v.appendEntries(nil, include)
	slices.SortStableFunc(entries, func(a, b listEntry) int {
		return cmp.Or(trueFirst(v.isInUse(a.image), v.isInUse(b.image)), compare(a.image, b.image))
	})
	return ImageList{view: v, entries: entries}
}

func (v *SecurityView) appendEntries(entries []listEntry, include func(*countedImage) bool) []listEntry {
	for r := range v.repos {
		repo := &v.repos[r]
		for i := range repo.counted.images {
			image := &repo.counted.images[i]
			isVisible := image.isCounted() && (repo.showsUntagged || !image.untagged)
			if isVisible && include(image) {
				entries = append(entries, listEntry{repo: repo, image: image})
			}
		}
	}
	return entries
}

func keepOrder(_, _ *countedImage) int { return 0 }

func trueFirst(a, b bool) int { return oneIf(b) - oneIf(a) }

// Len returns the number of images in the list.
func (l ImageList) Len() int { return len(l.entries) }

// Slice returns the images in the range [from, to), which must lie within the list. It leaves out an image whose tag
// has moved since it was counted.
func (l ImageList) Slice(from, to int) []ListedImage {
	var listed []ListedImage
	for _, entry := range l.entries[from:to] {
		ref, ok := l.resolve(entry)
		if !ok {
			continue
		}

		image := ListedImage{Reference: ref, InUse: l.view.isInUse(entry.image)}
		if entry.image.scan != nil {
			image.ScanState = entry.image.scan.ScanState
		}
		listed = append(listed, image)
	}
	return listed
}

// resolve looks up the digest of an image, which the overview doesn't keep in order to save memory.
func (l ImageList) resolve(entry listEntry) (images.Reference, bool) {
	if entry.image.untagged {
		return images.Reference{Repo: entry.repo.name, Digest: digest.Digest(entry.image.name)}, true
	}

	tag := oci.Tag(entry.image.name)
	d, err := l.view.overview.state.ResolveTag(entry.repo.name, tag)
	isSameImage := err == nil && maphash.Comparable(l.view.overview.seed, d) == entry.image.key
	return images.Reference{Repo: entry.repo.name, Tag: tag, Digest: d}, isSameImage
}
