package inspect

import (
	"context"
	"encoding/json"
	"iter"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
)

// maxPlatformName is the length in bytes at which the name of a platform is truncated.
const maxPlatformName = 200

// Platform is the operating system and CPU architecture that an image runs on.
type Platform struct {
	OS           string `json:"os"`
	Architecture string `json:"architecture"`
	Variant      string `json:"variant"`
}

// IsKnown reports whether p names a real platform. BuildKit labels its attestations "unknown/unknown".
func (p Platform) IsKnown() bool {
	return p.OS != "" && p.OS != "unknown"
}

// String returns a name such as "linux/arm/v7". The name is safe to print on a terminal: it has at most 200 bytes,
// all of them printable ASCII.
func (p Platform) String() string {
	name := strings.TrimSuffix(p.OS+"/"+p.Architecture+"/"+p.Variant, "/")
	printable := []byte(name[:min(len(name), maxPlatformName)])
	for i, c := range printable {
		if c < ' ' || c > '~' {
			printable[i] = ' '
		}
	}
	return string(printable)
}

// Matches reports whether a filter such as "linux", "linux/arm" or "linux/arm/v7" selects p.
func (p Platform) Matches(filter string) bool {
	return strings.HasPrefix(p.String()+"/", filter+"/")
}

// Excluded returns the set of manifests in an index whose platforms match none of the filters, together with their
// attestations. Entries without a platform are kept, and an empty list of filters excludes nothing.
func (m Manifest) Excluded(filters []string) map[digest.Digest]bool {
	if len(filters) == 0 {
		return nil
	}

	excluded := make(map[digest.Digest]bool)
	for _, entry := range m.Manifests {
		if entry.IsPlatform() {
			excluded[entry.Digest] = true
		}
	}

	// An index may list one manifest for several platforms, and one match is enough to keep it.
	for _, entry := range m.Manifests {
		if slices.ContainsFunc(filters, entry.Platform.Matches) {
			delete(excluded, entry.Digest)
		}
	}

	for _, entry := range m.Manifests {
		if excluded[entry.Attests()] {
			excluded[entry.Digest] = true
		}
	}
	return excluded
}

// Matched returns the filters that select at least one platform of an index.
func (m Manifest) Matched(filters []string) []string {
	return slices.DeleteFunc(slices.Clone(filters), func(filter string) bool {
		return !slices.ContainsFunc(m.Manifests, func(entry Entry) bool { return entry.Platform.Matches(filter) })
	})
}

// EntriesOf returns the results of Entries for a stored index of up to limit bytes, and nothing for any other manifest.
// It returns the errors of Manifest.
func (in *Inspection) EntriesOf(d digest.Digest, limit int64) ([]Entry, error) {
	info, err := in.Stat(d)
	if err != nil || !IsIndex(info.MediaType) {
		return nil, err
	}

	index, err := in.Manifest(d, limit)
	if err != nil {
		return nil, err
	}
	return slices.Collect(in.Entries(index, MaxListed)), nil
}

// Entries iterates over the entries of an index, and replaces each nested index with its own entries. It reads at most
// limit bytes of nested indexes in total, down to MaxDepth. A nested index that it can't read is yielded as it is.
func (in *Inspection) Entries(index Manifest, limit int64) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		walk := entryWalk{Inspection: in, remaining: limit, yield: yield}
		walk.visit(index, Platform{}, nil)
	}
}

// entryWalk holds the state of one iteration of Inspection.Entries.
type entryWalk struct {
	*Inspection
	remaining int64 // how many more bytes of nested indexes may be read
	yield     func(Entry) bool
}

// visit yields the entries of index, and reports whether the iteration should continue. Entries that name no platform
// inherit the platform under which their index was listed. The argument within lists the enclosing nested indexes.
func (w *entryWalk) visit(index Manifest, inherited Platform, within []digest.Digest) bool {
	for _, entry := range index.Manifests {
		entry.within = within
		if entry.Platform.OS == "" {
			entry.Platform = inherited
		}

		if nested, ok := w.open(entry); ok {
			if !w.visit(nested, entry.Platform, entry.path()) {
				return false
			}
		} else if !w.yield(entry) {
			return false
		}
	}
	return true
}

// open returns the index to which an entry refers. It returns false if the entry has to stand for itself.
func (w *entryWalk) open(entry Entry) (Manifest, bool) {
	fitsLimit := entry.Size > 0 && entry.Size <= w.remaining
	if !IsIndex(entry.MediaType) || entry.Depth() >= MaxDepth || !fitsLimit {
		return Manifest{}, false
	}
	w.remaining -= entry.Size

	nested, err := w.Manifest(entry.Digest, entry.Size)
	return nested, err == nil && len(nested.Manifests) > 0
}

// Platform returns the platform that the configuration of a stored image names. It returns fsm.ErrBlobUnknown if the
// repository lacks that configuration, and fails if the manifest or the configuration can't be read.
func (in *Inspection) Platform(ctx context.Context, d digest.Digest) (Platform, error) {
	manifest, err := in.Manifest(d, MaxDecoded)
	if err != nil || manifest.declaresNoFileSystem() {
		return Platform{}, err
	}

	config, err := in.readBlob(ctx, manifest.Config.Digest, MaxConfig)
	if err != nil {
		return Platform{}, err
	}

	var platform Platform
	err = json.Unmarshal(config, &platform)
	return platform, err
}
