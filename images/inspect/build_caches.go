package inspect

import (
	"bytes"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

const cacheConfigType = "application/vnd.buildkit.cacheconfig.v0"

// asBuildCache reports whether m is a cache that BuildKit has exported, and returns it with Config and Layers set. The
// older form of a cache is an index, which lists those blobs in place of manifests.
func (m Manifest) asBuildCache() (Manifest, bool) {
	cache := m
	cache.Manifests = nil

	for _, entry := range m.Manifests {
		switch {
		case entry.MediaType == cacheConfigType:
			cache.Config = entry.Descriptor
		case strings.Contains(entry.MediaType, ".tar"):
			cache.Layers = append(cache.Layers, entry.Descriptor)
		default:
			return Manifest{}, false
		}
	}
	return cache, cache.Config.MediaType == cacheConfigType
}

// IsBuildCache reports whether a stored manifest of up to MaxDecoded bytes is a BuildKit cache, in either form. It
// returns the errors of fsm.State.Manifest.
func (r *Reader) IsBuildCache(repo oci.Repo, d digest.Digest) (bool, error) {
	size, err := r.buildCacheSize(repo, d)
	return size > 0, err
}

// Size returns the size in bytes to show for an image, given the ImageSize that the state has recorded. The state
// leaves out the layers of a build cache in index form, and can't count them without a new command level.
func (r *Reader) Size(repo oci.Repo, d digest.Digest, recorded int64) int64 {
	if d == "" || recorded > MaxDecoded {
		return recorded
	}

	size, _ := r.buildCacheSize(repo, d) // Only the recorded size is known for a deleted manifest.
	return max(size, recorded)
}

// buildCacheSize returns the size of a build cache with all its blobs, or 0 for any other manifest.
func (r *Reader) buildCacheSize(repo oci.Repo, d digest.Digest) (int64, error) {
	if size, ok := r.buildCaches.Get(d); ok {
		return size, nil
	}

	info, err := r.state.StatManifest(repo, d)
	if err != nil || info.Size > MaxDecoded {
		return 0, err
	}

	body, err := r.state.ManifestBody(repo, d)
	if err != nil {
		return 0, err
	}

	size := measureBuildCache(body)
	r.buildCaches.Add(d, size)
	return size, nil
}

func measureBuildCache(body []byte) int64 {
	// Most manifests are images, which needn't be decoded.
	if !bytes.Contains(body, []byte(cacheConfigType)) {
		return 0
	}

	cache, ok := DecodeManifest(body).asBuildCache()
	if !ok {
		return 0
	}

	size := int64(len(body)) + cache.Config.Size
	for _, layer := range cache.Layers {
		size += layer.Size
	}
	return size
}
