package model

import (
	"time"

	"github.com/opencontainers/go-digest"
)

// Tag is a tag with its image and the time of its last push.
type Tag struct {
	Name   string
	Digest digest.Digest
	Pushed time.Time
}

// ManifestPush is a manifest that a client stores. Pushed and Replaces count only with a Tag.
type ManifestPush struct {
	MediaType string
	Digest    digest.Digest
	Body      []byte

	Tag string
	// Pushed is the original time of the tag, or zero for now.
	Pushed time.Time
	// Replaces is the image that the tag must have before the push. If it is empty, the tag must not exist.
	Replaces digest.Digest
}
