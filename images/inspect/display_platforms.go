package inspect

import (
	"context"

	"github.com/opencontainers/go-digest"
)

const (
	// maxListedPlatforms limits the platforms in one row of a list. An index may have thousands.
	maxListedPlatforms = 20
	// maxListedConfig is the size in bytes of the largest configuration that is read for one row of a list.
	maxListedConfig = 256 << 10
)

// Selection is the result of narrowing an image or an index down to a single manifest.
type Selection struct {
	// Manifest is the selected manifest. It is empty if the repository contains none of the index's platforms.
	Manifest Manifest
	// Platform is the selected platform, and Platforms lists all platforms of the index. Both are empty if the
	// selection was not made from an index.
	Platform  PlatformImage
	Platforms []PlatformImage
}

// Select returns manifest itself, unless it is an index. From an index it selects one of the platforms that are
// present: the platform named want if possible, and otherwise the first one that has all of its layers.
func (v Display) Select(manifest Manifest, want string) Selection {
	if cache, ok := manifest.asBuildCache(); ok {
		return Selection{Manifest: cache}
	}
	if len(manifest.Manifests) == 0 {
		return Selection{Manifest: manifest}
	}

	selection := Selection{Platforms: v.Platforms(manifest, MaxListed)}
	if chosen, ok := v.choosePlatform(selection.Platforms, want); ok {
		selection.Platform = chosen
		selection.Manifest = v.Manifest(chosen.Digest, MaxShownManifest)
	}
	return selection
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
func (v Display) Platforms(index Manifest, limit int64) []PlatformImage {
	var platforms []PlatformImage
	positions := make(map[string]int)

	for entry := range v.in.Entries(index, limit) {
		if !entry.IsPlatform() {
			continue
		}

		name := entry.Platform.String()
		position, seen := positions[name]
		if seen && platforms[position].Present {
			continue
		}

		image := PlatformImage{Name: name, Digest: entry.Digest, Present: v.in.Has(entry.Digest)}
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
func (v Display) choosePlatform(platforms []PlatformImage, want string) (PlatformImage, bool) {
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
		if v.in.HasLayers(platform.Digest, MaxListed) {
			return platform, true
		}
	}
	return present[0], true
}

// PlatformNames returns up to 20 present platforms of an index, or the single platform of an image, for one row of a
// list. It returns nil for other artifacts, and for an image that is too large or can't be read before ctx ends.
func (v Display) PlatformNames(ctx context.Context, d digest.Digest) []string {
	manifest := v.Manifest(d, MaxListed)
	if len(manifest.Manifests) > 0 {
		return PresentNames(v.Platforms(manifest, MaxListed), maxListedPlatforms)
	}

	platform := decodeForDisplay[Platform](v.blob(ctx, manifest.Config.Digest, maxListedConfig), maxDecodedConfig)
	if !platform.IsKnown() {
		return nil
	}
	return []string{platform.String()}
}
