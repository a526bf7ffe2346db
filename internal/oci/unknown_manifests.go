package oci

import (
	"bytes"
	"encoding/json"
	"slices"

	"github.com/opencontainers/go-digest"
)

// RequireListedBlobs makes the blobs that a manifest of an unknown type lists as its config, layers or blobs required
// instead of optional. body is the manifest that p was parsed from.
//
// The state has accepted such manifests without their blobs, so ParseManifest must not do this.
func (p *Parsed) RequireListedBlobs(body []byte) {
	isCostly := bytes.Count(body, []byte{'{'}) > MaxObjects || bytes.Count(body, []byte{','}) > MaxValues
	if isKnownType(p.MediaType) || isCostly {
		return
	}

	var fields struct {
		Config Descriptor   `json:"config"`
		Layers []Descriptor `json:"layers"`
		Blobs  []Descriptor `json:"blobs"`
	}
	_ = json.Unmarshal(body, &fields) // A field of another shape has another meaning, and stays empty.

	isListed := make(map[digest.Digest]bool)
	for _, blob := range slices.Concat(fields.Layers, fields.Blobs, []Descriptor{fields.Config}) {
		isStoredHere := len(blob.URLs) == 0 && blob.Data == ""
		if isStoredHere && blob.MediaType != "" && !isKnownType(blob.MediaType) {
			isListed[blob.Digest] = true
		}
	}

	var optional []Descriptor
	for _, reference := range p.Optional {
		if isListed[reference.Digest] {
			p.Blobs = append(p.Blobs, reference)
		} else {
			optional = append(optional, reference)
		}
	}
	p.Optional = optional
}
