package inspect

import (
	"context"
	"iter"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

const (
	// maxPlatformName is the length in bytes at which the name of a platform is truncated.
	maxPlatformName = 200
	// maxListedPlatforms limits the platforms in one row of a list. An index may have thousands.
	maxListedPlatforms = 20
	// maxListedConfig is the size in bytes of the largest configuration that is read for one row of a list.
	maxListedConfig = 256 << 10
)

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
	depth := len(within) + 1

	for _, entry := range index.Manifests {
		entry.within = within
		if entry.Platform.OS == "" {
			entry.Platform = inherited
		}

		var nested Manifest
		fitsLimit := entry.Size > 0 && entry.Size <= w.remaining
		if IsIndex(entry.MediaType) && depth < MaxDepth && fitsLimit {
			w.remaining -= entry.Size
			nested = w.Manifest(entry.Digest, entry.Size)
		}

		if len(nested.Manifests) > 0 {
			if !w.visit(nested, entry.Platform, entry.path()) {
				return false
			}
		} else if !w.yield(entry) {
			return false
		}
	}
	return true
}

// PlatformImage is the image that an index lists for one platform.
type PlatformImage struct {
	// Name is the name of the platform, such as "linux/arm64".
	Name   string
	Digest digest.Digest
	// Present reports whether the repository has the image's manifest. Sparse indexes lack some platforms, and a
	// pull-through cache has only the platforms that clients have pulled.
	Present bool
}

// Platforms returns each platform of an index once, in the order of the index. If the index lists several images for a
// platform, Platforms picks the first image that the repository contains. At most limit bytes of nested indexes are
// read.
func (in *Inspection) Platforms(index Manifest, limit int64) []PlatformImage {
	var platforms []PlatformImage
	positions := make(map[string]int)

	for entry := range in.Entries(index, limit) {
		if !entry.IsPlatform() {
			continue
		}

		name := entry.Platform.String()
		position, seen := positions[name]
		if seen && platforms[position].Present {
			continue
		}

		image := PlatformImage{Name: name, Digest: entry.Digest, Present: in.Has(entry.Digest)}
		if !seen {
			positions[name] = len(platforms)
			platforms = append(platforms, image)
		} else if image.Present {
			platforms[position] = image
		}
	}
	return platforms
}

// PresentNames returns the names of the platforms that are present, up to a maximum of n.
func PresentNames(platforms []PlatformImage, n int) []string {
	var names []string
	for _, platform := range platforms {
		if platform.Present && len(names) < n {
			names = append(names, platform.Name)
		}
	}
	return names
}

// choosePlatform picks the platform for Select. It returns false if no platform is present.
func (in *Inspection) choosePlatform(platforms []PlatformImage, want string) (PlatformImage, bool) {
	var present []PlatformImage
	for _, platform := range platforms {
		if !platform.Present {
			continue
		}
		if platform.Name == want {
			return platform, true
		}
		present = append(present, platform)
	}
	if len(present) == 0 {
		return PlatformImage{}, false
	}

	// A pull-through cache has a manifest without its layers if a client only inspected the image.
	for _, platform := range present[:min(len(present), maxListedPlatforms)] {
		if in.HasLayers(platform.Digest, MaxListed) {
			return platform, true
		}
	}
	return present[0], true
}

// PlatformNames returns up to 20 present platforms of an index, or the single platform of an image, for one row of a
// list. It returns nil for other artifacts, and for an image that is too large or can't be read before ctx ends.
func (r *Reader) PlatformNames(ctx context.Context, repo oci.Repo, d digest.Digest) []string {
	in := r.Inspect(ctx, repo)
	manifest := in.Manifest(d, MaxListed)
	if len(manifest.Manifests) > 0 {
		return PresentNames(in.Platforms(manifest, MaxListed), maxListedPlatforms)
	}

	platform := decode[Platform](r.readBlob(ctx, repo, manifest.Config.Digest, maxListedConfig), maxDecodedConfig)
	if !platform.IsKnown() {
		return nil
	}
	return []string{platform.String()}
}
