package client

import "time"

// CollectionRequest selects the repositories whose upcoming removals are listed.
type CollectionRequest struct {
	// Repository limits the upcoming removals to one repository. The statistics always cover the whole registry.
	Repository string `json:"repository,omitempty"`
}

// Collection holds statistics about garbage collection, which removes unreferenced content after a grace period.
type Collection struct {
	// Since is when the latest hourly garbage collection began.
	Since time.Time `json:"since,omitzero"`
	// Removed is the number of blobs, manifests and tags removed since the latest garbage collection began.
	Removed int `json:"removed"`
	// Freed is the size of the blobs removed since the latest garbage collection began, in bytes.
	Freed int64 `json:"freed"`
	// TotalRemoved is the number of blobs, manifests and tags removed over the cluster's lifetime.
	TotalRemoved int `json:"total_removed"`
	// TotalFreed is the size of the blobs removed over the cluster's lifetime, in bytes.
	TotalFreed int64 `json:"total_freed"`
	// Next lists the upcoming removals, earliest first.
	Next []Reclaimable `json:"next"`
	// Untagged is the size of the untagged images that the `keep_untagged` rule keeps, in bytes. Those that it keeps
	// for a limited time are also part of `next`.
	Untagged int64 `json:"untagged"`
}

// Reclaimable describes content that garbage collection will remove, unless clients use it again first.
type Reclaimable struct {
	// When is the time at which the content is due to be removed.
	When time.Time `json:"when"`
	// Bytes is the total size of the content, in bytes.
	Bytes int64 `json:"bytes"`
	// Untagged is the part of `bytes` that the `keep_untagged` rule keeps until then.
	Untagged int64 `json:"untagged,omitempty"`
	// Repository is the repository that holds the largest share of the content.
	Repository string `json:"repository"`
}

// CollectRequest selects unreferenced content to remove without waiting for its grace period to end.
type CollectRequest struct {
	// Repository limits garbage collection to one repository. The default is all repositories.
	Repository string `json:"repository,omitempty" api:"nonempty"`
	// Trash limits garbage collection to content that is in the trash.
	Trash bool `json:"trash,omitempty"`
	// Untagged also removes the untagged images that the `keep_untagged` rule keeps. It can't be combined with `trash`.
	Untagged bool `json:"untagged,omitempty"`
	// Stepwise makes the call return after a few seconds, with `resume` in the response if work remains.
	Stepwise bool `json:"stepwise,omitempty"`
	// Resume is the `resume` of the previous response. The other fields must be the same as in that request.
	Resume string `json:"resume,omitempty"`
}

func (r CollectRequest) repo() string { return r.Repository }

func (r CollectRequest) target() string {
	target := r.Repository
	if r.Trash {
		target += " trash"
	}
	if r.Untagged {
		target += " untagged"
	}
	return target
}

// PurgeRequest selects an image to remove permanently. The image may be in the trash.
type PurgeRequest struct {
	// Repository is the name of the image's repository.
	Repository string `json:"repository"`
	// Digest is the full digest of the image's manifest.
	Digest string `json:"digest"`
}

func (r PurgeRequest) repo() string { return r.Repository }

func (r PurgeRequest) target() string { return r.Repository + "@" + r.Digest }

// Collected is the result of a garbage collection or a purge.
type Collected struct {
	// Removed is the number of manifests, blobs and other records that were removed.
	Removed int `json:"removed"`
	// Freed is the size of the removed blobs in bytes, counting each blob once regardless of its replicas. It is
	// omitted unless the caller may pull from all repositories, because it reveals whether other repositories share the
	// blobs.
	Freed int64 `json:"freed,omitempty"`
	// Waiting names the nodes that didn't respond. They remove their files within an hour of coming back.
	Waiting []string `json:"waiting,omitempty"`
	// Shared lists the digests of a purged image's layers that remain because other images use them. Unless the caller
	// may pull from all repositories, only images in the same repository are considered.
	Shared []string `json:"shared,omitempty"`
	// Blocked is true if the purged image was mirrored. It is then not fetched from its upstream again.
	Blocked bool `json:"blocked,omitempty"`
	// Kept names up to ten untagged images, as `REPOSITORY@DIGEST`, that a garbage collection has left because they are
	// still needed. The response's warnings say why.
	Kept []string `json:"kept,omitempty"`
	// Untagged is the size of the untagged images that a garbage collection has left because the `keep_untagged` rule
	// keeps them, in bytes. Only the last step sets it, and not if the request sets `trash` or `untagged`.
	Untagged int64 `json:"untagged,omitempty"`
	// Earlier lists the images that remain although a purged tag once pointed at them.
	Earlier EarlierImages `json:"earlier,omitzero"`
	// Resume is set if a stepwise garbage collection hasn't finished. Each response counts only its own step.
	Resume string `json:"resume,omitempty"`
}

// EarlierImages lists the other images that a tag has pointed at. They may contain the secret that a purge is meant to
// remove.
type EarlierImages struct {
	// Images names up to 1,000 images as `REPOSITORY@DIGEST`. They may be untagged, have other tags, or be in the trash.
	Images []string `json:"images,omitempty"`
	// Incomplete is true if there may be more, because the repository has too many untagged images to search them all.
	Incomplete bool `json:"incomplete,omitempty"`
}

// Reason is one reason why a blob or a manifest hasn't been garbage collected.
type Reason struct {
	// Repository is the repository that keeps the content.
	Repository string `json:"repository"`
	// Path is a chain of manifest digests. The first manifest references the content, and each later one references its
	// predecessor. If the path is empty, `tags` and `until` describe the content itself.
	Path []string `json:"path,omitempty"`
	// Tags lists up to three tags that point at the last manifest in the path.
	Tags []string `json:"tags,omitempty"`
	// Until is when the content will be removed or, if something else keeps it, the last manifest in the path. It is
	// omitted if that manifest is tagged, is kept forever, or stays because it is attached to an image.
	Until time.Time `json:"until,omitzero"`
	// Pinned is set instead of `until` if an import has pinned that manifest, which then stays until it is deleted.
	Pinned bool `json:"pinned,omitempty"`
	// KeptByRule is true if the `keep_untagged` rule keeps that manifest. Without `until`, there is no date for its
	// removal.
	KeptByRule bool `json:"kept_by_rule,omitempty"`
	// Cached is true if a pull-through cache keeps the content although it has no tag. `until` is then years away.
	Cached bool `json:"cached,omitempty"`
	// VouchesFor is set instead of `until` if that manifest is an index from which a tagged platform borrows a signature,
	// an SBOM or a report. It is the digest of that platform.
	VouchesFor string `json:"vouches_for,omitempty"`
	// Unknown is set instead of `until` if that manifest is kept because Pier can't rule out that a platform borrows from
	// it. It says what can't be read.
	Unknown string `json:"unknown,omitempty"`
	// InUse names the in-use lists that contain one of these manifests or tags.
	InUse []InUse `json:"in_use,omitempty"`
}

// WhyRequest identifies a blob or a manifest by digest or by tag.
type WhyRequest struct {
	// Digest is a full digest, or at least its first 12 hexadecimal digits.
	Digest string `json:"digest,omitempty"`
	// Repository limits the search to one repository.
	Repository string `json:"repository,omitempty"`
	// Tag can be given instead of `digest`, and requires `repository`.
	Tag string `json:"tag,omitempty"`
}

var (
	// GetCollection reports how much garbage collection has removed, and how much it will remove next.
	GetCollection = Call[CollectionRequest, Collection]{Path: "/collection", Right: AdminUnlessOpen, Read: true}

	// Collect runs garbage collection immediately, ignoring grace periods. The removed content can't be restored.
	// The images that the `keep_untagged` rule keeps stay, unless the request sets `untagged`.
	Collect = Call[CollectRequest, Collected]{
		Path:   "/collection/now",
		Right:  MayAdmin,
		Repo:   CollectRequest.repo,
		Target: CollectRequest.target,
	}

	// Purge permanently removes an image, along with the blobs that no other image uses. The earlier images of its
	// tags remain, and the response lists them.
	Purge = Call[PurgeRequest, Collected]{
		Path:    "/images/purge",
		Revokes: true,
		Right:   MayAdmin,
		Repo:    PurgeRequest.repo,
		Target:  PurgeRequest.target,
	}

	// Why explains why a blob or a manifest hasn't been garbage collected. It covers the first 1,000 repositories that
	// contain the content and that the caller may pull from. Untagged images are shown only to callers that may push.
	Why = Call[WhyRequest, []Reason]{Path: "/why", Right: LoggedIn, Read: true}
)
