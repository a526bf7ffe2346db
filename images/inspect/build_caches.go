package inspect

import (
	"bytes"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

// asBuildCache reports whether m is a cache that BuildKit has exported, and returns it with Config and Layers set. The
// older form of a cache is an index, which lists those blobs in place of manifests.
func (m Manifest) asBuildCache() (Manifest, bool) {
	cache := m
	cache.Manifests = nil

	for _, entry := range m.Manifests {
		switch {
		case entry.MediaType == oci.TypeBuildCacheConfig:
			cache.Config = entry.Descriptor
		case strings.Contains(entry.MediaType, ".tar"):
			cache.Layers = append(cache.Layers, entry.Descriptor)
		default:
			return Manifest{}, false
		}
	}
	return cache, cache.Config.MediaType == oci.TypeBuildCacheConfig
}

// buildCacheSize returns the size of a build cache with all its blobs, or 0 for any other manifest. It returns
// ErrUnreadable if it would have to read more than MaxDecoded bytes.
func (r *Reader) buildCacheSize(repo oci.Repo, d digest.Digest) (int64, error) {
	if known, ok := r.buildCaches.Get(d); ok {
		return known.size, known.err
	}

	info, err := r.state.StatManifest(repo, d)
	if err != nil {
		return 0, err
	}
	if info.Size > MaxDecoded {
		return 0, ErrUnreadable
	}
	if info.Size > MaxListed {
		r.decodingLarge.Lock()
		defer r.decodingLarge.Unlock()
	}

	body, err := r.state.ManifestBody(repo, d)
	if err != nil {
		return 0, err
	}

	size, err := measureBuildCache(body)
	if err != nil {
		err = unreadableManifest(d, err)
	}

	r.buildCaches.Add(d, measuredCache{size, err})
	return size, err
}

// measuredCache is what buildCacheSize has found in a manifest. An error is as permanent as a size, because it depends
// only on the manifest's body.
type measuredCache struct {
	size int64
	err  error
}

func measureBuildCache(body []byte) (int64, error) {
	// Most manifests are images, which needn't be decoded.
	if !bytes.Contains(body, []byte(oci.TypeBuildCacheConfig)) {
		return 0, nil
	}

	manifest, err := DecodeManifest(body)
	if err != nil {
		return 0, err
	}

	cache, ok := manifest.asBuildCache()
	if !ok {
		return 0, nil
	}

	size := int64(len(body)) + cache.Config.Size
	for _, layer := range cache.Layers {
		size += layer.Size
	}
	return size, nil
}
