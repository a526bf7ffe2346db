package model

import (
	"errors"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"
)

// Tag describes a tag: the image that it points at, and when it was last pushed.
type Tag struct {
	Name   string
	Digest digest.Digest
	Pushed time.Time
}

// ManifestPush describes a manifest that a client wants to push, and optionally a tag to set for it.
type ManifestPush struct {
	MediaType string
	Digest    digest.Digest
	Body      []byte

	// Sparse asks the registry to accept an index that lacks some of its manifests.
	Sparse bool
	// Keep asks the registry to protect the manifest from garbage collection even without a tag.
	Keep bool
	// Origin says how a manifest without a tag became untagged at its source, if that is known.
	Origin Origin

	// Tag is the tag to set. If it is empty, Pushed, Restored and Replaces are ignored.
	Tag string
	// Pushed is when the tag was originally pushed. The zero time means now.
	Pushed time.Time
	// Restored is true if the tag comes from a backup; see HeaderRestored.
	Restored bool
	// Replaces is the digest that the tag must point at before the push. If it is empty, the tag must not exist yet.
	Replaces digest.Digest
	// Copy is true if someone else has written the manifest; see HeaderCopy.
	Copy bool
}

// Header returns the headers of the PUT request that stores the manifest, apart from the precondition for Replaces.
func (m ManifestPush) Header() http.Header {
	header := http.Header{"Content-Type": {m.MediaType}}

	if m.Sparse {
		header.Set(HeaderSparse, "true")
	}
	if m.Copy {
		header.Set(HeaderCopy, "true")
	}
	if m.Keep {
		header.Set(HeaderKeep, "true")
	}
	if m.Origin.Cause != "" {
		header.Set(HeaderCause, m.Origin.Cause)
		header.Set(HeaderFormerTag, m.Origin.FormerTag)
	}
	if m.Tag != "" && !m.Pushed.IsZero() {
		header.Set(HeaderPushed, m.Pushed.UTC().Format(time.RFC3339Nano))
	}
	if m.Tag != "" && m.Restored {
		header.Set(HeaderRestored, "true")
	}

	return header
}

// LeadingTags lists the tags whose copy includes a manifest.
type LeadingTags struct {
	// Image is the manifest itself, or the image that it is attached to. It is empty if both lists are.
	Image digest.Digest
	// Own lists tags of the image, and OfIndexes lists tags of the indexes that list the image.
	Own, OfIndexes []string
	// IsPartial is set if there may be further tags.
	IsPartial bool
}

// Origin says how an image became untagged, which decides how long a registry keeps it.
type Origin struct {
	// Cause is replaced, pushed-by-digest, tag-deleted or index-removed.
	Cause string `json:"cause,omitempty"`
	// FormerTag is the image's last tag, if it had one.
	FormerTag string `json:"former_tag,omitempty"`
}

// These are the values of Origin.Cause for which the keep-untagged rule keeps an image.
const (
	// CauseReplaced means that the image's last tag has moved to another image.
	CauseReplaced = "replaced"
	// CausePushedByDigest means that the image was pushed without a tag.
	CausePushedByDigest = "pushed-by-digest"
)

// ErrOriginIgnored means that a registry has stored a manifest, but without its Origin.
var ErrOriginIgnored = errors.New("the registry didn't record how the image became untagged")
