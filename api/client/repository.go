package client

import (
	"strings"
	"time"
)

// Repository summarizes the contents and activity of a repository.
type Repository struct {
	// Name is the repository's full name, such as `team/app`.
	Name string `json:"name"`
	// Description is the description that has been set for the repository, if any.
	Description string `json:"description,omitempty"`
	// HasReadme is true if the repository has a README.
	HasReadme bool `json:"has_readme,omitempty"`
	// Tags is the number of tags in the repository.
	Tags uint64 `json:"tags"`
	// AttachmentTags is how many of those tags name signatures and other attachments, such as `sha256-….sig`. It is
	// omitted if there are more than 1,000.
	AttachmentTags uint64 `json:"attachment_tags,omitempty"`
	// Manifests is the number of manifests in the repository.
	Manifests uint64 `json:"manifests"`
	// Bytes is the total size of the repository's blobs and manifests in bytes, including those in its trash.
	Bytes int64 `json:"bytes"`
	// Reclaimable is the size of the unreferenced content that only a grace period keeps, in bytes. It is -1
	// unless the request sets `reclaimable`. Blobs that other repositories also have are left out if the caller may pull
	// from all repositories.
	Reclaimable int64 `json:"reclaimable"`
	// Untagged is the size of the untagged images that the `keep_untagged` rule keeps, in bytes. It is computed like
	// `reclaimable`, which doesn't include it. It is -1 unless the request sets `reclaimable` and the caller may push.
	Untagged int64 `json:"untagged"`
	// Pushed is when the newest tag was pushed; imported tags keep their original time. In a repository without tags,
	// it is the time of the last push, if there has been one.
	Pushed time.Time `json:"pushed,omitzero"`
	// Pulled is the time of the last pull, if there has been one.
	Pulled time.Time `json:"pulled,omitzero"`
}

// RepositoriesRequest asks for one page of repositories.
type RepositoriesRequest struct {
	// Pattern is a repository pattern, such as `team/**`. The default is all repositories.
	Pattern string `json:"pattern,omitempty" api:"nonempty"`
	// After is the `next` cursor of the previous page. Omit it for the first page.
	After string `json:"after,omitempty"`
	// Reclaimable computes each repository's `reclaimable` and `untagged`, which makes the call slower.
	Reclaimable bool `json:"reclaimable,string,omitempty"`
}

// IsFirstPage reports whether the request has no cursor.
func (r RepositoriesRequest) IsFirstPage() bool { return r.After == "" }

// TagsRequest asks for one page of a repository's tags.
type TagsRequest struct {
	// Repository is the name of the repository.
	Repository string `json:"repository"`
	// Tag selects one tag, or the tags that match a pattern such as `pr-*`. The tags are then sorted by name, and a page
	// can be empty even if more pages follow.
	Tag string `json:"tag,omitempty" api:"nonempty"`
	// After is the `next` cursor of the previous page. Omit it for the first page.
	After string `json:"after,omitempty"`
	// Platforms adds each image's platforms, which makes the call slower.
	Platforms bool `json:"platforms,string,omitempty"`
	// InUse shows which in-use lists contain each image.
	InUse bool `json:"in_use,string,omitempty"`
	// Fold omits attachment tags, such as `sha256-….sig`, and reports them in the `attached` field of their image instead.
	Fold bool `json:"fold,string,omitempty"`
}

func (r TagsRequest) repo() string { return r.Repository }

// IsFirstPage reports whether the request has no cursor.
func (r TagsRequest) IsFirstPage() bool { return r.After == "" }

// TrashRequest asks for one page of the trash.
type TrashRequest struct {
	// Pattern is a repository name, or a pattern such as `team/**`. The default is all repositories.
	Pattern string `json:"pattern,omitempty" api:"nonempty"`
	// Tag selects one deleted tag, or those that match a pattern such as `pr-*`. The tags are then sorted by name, and a
	// page can be empty even if more pages follow.
	Tag string `json:"tag,omitempty" api:"nonempty"`
	// Digest selects an image by its full digest, or by at least its first 12 hexadecimal digits. Without `tag`, only the
	// image's first entry in each repository is listed.
	Digest string `json:"digest,omitempty" api:"nonempty"`
	// After is the `next` cursor of the previous page. Omit it for the first page.
	After string `json:"after,omitempty"`
}

// RepositoryName identifies a repository.
type RepositoryName struct {
	// Repository is the name of the repository.
	Repository string `json:"repository"`
}

func (r RepositoryName) repo() string { return r.Repository }

// Repositories is one page of a repository listing.
type Repositories struct {
	// Repositories lists up to 1,000 repositories, sorted by name.
	Repositories []Repository `json:"repositories"`
	// Next is the cursor to pass as `after` to get the next page. It is omitted on the last page.
	Next string `json:"next,omitempty"`
}

// Tag describes a tag and the image that it points at.
type Tag struct {
	// Name is the name of the tag, without the repository.
	Name string `json:"name"`
	// Digest is the digest of the image's manifest.
	Digest string `json:"digest"`
	// Bytes is the total size of the image, in bytes.
	Bytes int64 `json:"bytes"`
	// Platforms lists the image's platforms, such as `linux/amd64`, if the request sets `platforms`.
	Platforms []string `json:"platforms,omitempty"`
	// Attached lists the kinds of attachments that the image has, if the request sets `fold`: `signature`,
	// `attestation`, `sbom`, `report`, or `referrers` for any other kind. It includes `scan-failed` if `pier scan run` has
	// marked the last scan of the image, or of one of its platforms, as failed.
	Attached []string `json:"attached,omitempty"`
	// MissingSigners names the signers whose missing signatures make a policy block the image, if the request sets
	// `platforms`. For a mirrored image, it reflects only the signatures that have been fetched.
	MissingSigners []string `json:"missing_signers,omitempty"`
	// SignaturesUnread is true if `missing_signers` is unknown, because the signatures couldn't be read in time.
	SignaturesUnread bool `json:"signatures_unread,omitempty"`
	// Findings summarizes the scan reports of all the image's platforms, if the request sets `platforms`. It is omitted
	// if the image has no such reports, and never lists the dismissed findings.
	Findings *ImageFindings `json:"findings,omitempty"`
	// Immutable is true if a policy makes the tag immutable.
	Immutable bool `json:"immutable,omitempty"`
	// Locked is true if the tag is immutable, and the caller may not delete it.
	Locked bool `json:"locked,omitempty"`
	// Moved is when the tag was last set, whether by a push, a rollback or a restore.
	Moved time.Time `json:"moved"`
	// Pushed is when the tag was last pushed. Restoring a tag doesn't change this time.
	Pushed time.Time `json:"pushed"`
	// By is the user or robot that last set the tag.
	By string `json:"by,omitempty"`
	// Pulled is when the tag was last pulled. It is omitted if no pull has been recorded.
	Pulled time.Time `json:"pulled,omitzero"`
	// InUse names the in-use lists that contain the tag or its digest, if the request sets `in_use`.
	InUse []InUse `json:"in_use,omitempty"`
}

// Tags is one page of a repository's tags.
type Tags struct {
	// Tags lists up to 1,000 tags, most recently pushed first.
	Tags []Tag `json:"tags"`
	// Next is the cursor to pass as `after` to get the next page. It is omitted on the last page.
	Next string `json:"next,omitempty"`
}

// TagRequest identifies a tag.
type TagRequest struct {
	// Repository is the name of the tag's repository.
	Repository string `json:"repository"`
	// Tag is the name of the tag.
	Tag string `json:"tag"`
	// Skip is the number of newest history entries to leave out. A response has at most 10,000 entries, so use it to
	// continue after a response of that length.
	Skip int `json:"skip,string,omitempty"`
}

// HistoryPageSize is the maximum number of entries in a response of TagHistory.
const HistoryPageSize = 10_000

func (r TagRequest) repo() string { return r.Repository }

// Move is one entry in a tag's history.
type Move struct {
	// Digest identifies the image that the tag was pointed at. It is omitted if the tag was deleted.
	Digest string `json:"digest,omitempty"`
	// Time is when the tag changed.
	Time time.Time `json:"time"`
	// By is the user or robot that changed the tag.
	By string `json:"by,omitempty"`
	// Bytes is the total size of the image, in bytes.
	Bytes int64 `json:"bytes,omitempty"`
	// Tags lists up to ten other tags that currently point at the image.
	Tags []string `json:"tags,omitempty"`
	// Returned is true if the change was a rollback or a restore. Before the upgrade to version 1.0.0-rc.2 was
	// finalized, it was recorded for every change that wasn't a push.
	Returned bool `json:"returned,omitempty"`
	// Rollback is true if the change rolled the tag back to an image of its history, and was made after that upgrade.
	Rollback bool `json:"rollback,omitempty"`
	// Previous marks the entry to whose image the next rollback returns. Only the first page has such an entry.
	Previous bool `json:"previous,omitempty"`
	// Gone is true if the image has been removed permanently.
	Gone bool `json:"gone,omitempty"`
	// Until is the earliest time at which garbage collection may remove the image. It is set only for unreferenced
	// images, and omitted for those that are kept forever.
	Until time.Time `json:"until,omitzero"`
}

// SetTagsRequest points tags at an existing image, restoring the image from the trash if necessary.
type SetTagsRequest struct {
	// Repository is the name of the image's repository.
	Repository string `json:"repository"`
	// Digest is the full digest of the image's manifest.
	Digest string `json:"digest"`
	// Tags lists the tags to set. If it is empty, the image is only restored from the trash.
	Tags []string `json:"tags,omitempty"`
	// Replace allows moving tags that currently point at another image.
	Replace bool `json:"replace,omitempty"`
	// Rollback records the change as a rollback, so that the next one goes further back, and retention spares the tags
	// for the undo period. The tag's history marks the image to return to as `previous`.
	Rollback bool `json:"rollback,omitempty"`
	// Pushed is the original push time to record for the tags. If it is omitted, a tag from the trash keeps its push
	// time, and policies treat other tags as newly pushed.
	Pushed time.Time `json:"pushed,omitzero"`
}

func (r SetTagsRequest) repo() string { return r.Repository }

func (r SetTagsRequest) target() string {
	// Each setting has a value, which distinguishes it from a tag.
	words := append([]string{r.Repository + "@" + r.Digest}, r.Tags...)
	if r.Replace {
		words = append(words, "replace=true")
	}
	if r.Rollback {
		words = append(words, "rollback=true")
	}
	if !r.Pushed.IsZero() {
		words = append(words, "pushed="+r.Pushed.UTC().Format(time.RFC3339))
	}

	return strings.Join(words, " ")
}

// DeleteRequest selects either a list of tags or a whole image to delete.
type DeleteRequest struct {
	// Repository is the name of the repository to delete from.
	Repository string `json:"repository"`
	// Tags lists the tags to delete. It can't be combined with `digest`.
	Tags []TagAt `json:"tags,omitempty"`
	// Digest selects an image to delete along with all its tags.
	Digest string `json:"digest,omitempty"`
}

// MaxRestoredTags is the number of tags that one call can restore. Their names must fit into a line of the audit log.
const MaxRestoredTags = 200

// RestoreTagsRequest selects deleted tags to restore.
type RestoreTagsRequest struct {
	// Repository is the name of the repository that the tags were deleted from.
	Repository string `json:"repository"`
	// Tags lists 1 to 200 tags, each with the digest that `/trash` shows for it.
	Tags []TagAt `json:"tags"`
}

func (r RestoreTagsRequest) repo() string { return r.Repository }

func (r RestoreTagsRequest) target() string {
	return DeleteRequest{Repository: r.Repository, Tags: r.Tags}.target()
}

// RestoredTags is the result of restoring tags.
type RestoredTags struct {
	// Restored is the number of tags that are back.
	Restored int `json:"restored"`
	// Failed lists the tags that couldn't be restored.
	Failed []FailedTag `json:"failed,omitempty"`
}

// FailedTag is a tag that couldn't be restored.
type FailedTag struct {
	// Tag is the name of the tag.
	Tag string `json:"tag"`
	// Reason explains the failure in human-readable form.
	Reason string `json:"reason"`
}

// TagAt identifies a tag to delete or restore.
type TagAt struct {
	// Tag is the name of the tag.
	Tag string `json:"tag"`
	// Digest is required for a restore. For a deletion, it is an optional precondition: the tag is deleted only if it
	// still points at this digest.
	Digest string `json:"digest,omitempty" api:"nonempty"`
}

func (r DeleteRequest) repo() string { return r.Repository }

func (r DeleteRequest) target() string {
	if r.Digest != "" {
		return r.Repository + "@" + r.Digest
	}

	names := make([]string, 0, len(r.Tags))
	for _, tag := range r.Tags {
		names = append(names, tag.Tag)
	}
	return r.Repository + ":" + strings.Join(names, ",")
}

// DeleteAnswer is the result of a deletion.
type DeleteAnswer struct {
	// Deleted is the number of tags that were deleted, including the tags of an image that is deleted by its digest.
	Deleted int `json:"deleted"`
	// Moved names the tags that were kept because they no longer point at the requested digest.
	Moved []string `json:"moved,omitempty"`
}

// RepositoryRequest selects a repository to rename or restore.
type RepositoryRequest struct {
	// Repository is the repository's current name, or the name that it had when it was deleted.
	Repository string `json:"repository"`
	// To is the new name. It is required for a rename, and optional for a restore.
	To string `json:"to,omitempty"`
}

func (r RepositoryRequest) repo() string { return r.Repository }

func (r RepositoryRequest) to() string { return r.To }

func (r RepositoryRequest) target() string { return strings.TrimSpace(r.Repository + " " + r.To) }

// Deleted is a tag, an untagged image or a whole repository in the trash.
type Deleted struct {
	// Repository is the deleted repository, or the repository that the tag or image was deleted from.
	Repository string `json:"repository"`
	// Tag is the name of a deleted tag. It is omitted for other items.
	Tag string `json:"tag,omitempty"`
	// Digest identifies the image. It is omitted if the item is a whole repository.
	Digest string `json:"digest,omitempty"`
	// Time is when the tag or repository was deleted. It is omitted for an untagged image.
	Time time.Time `json:"time,omitzero"`
	// Pushed is when a deleted tag was last pushed.
	Pushed time.Time `json:"pushed,omitzero"`
	// By is the user or robot that deleted the tag or repository.
	By string `json:"by,omitempty"`
	// Bytes is the size of the image or of the whole repository, in bytes.
	Bytes int64 `json:"bytes"`
	// Until is the earliest time at which garbage collection may remove the item.
	Until time.Time `json:"until"`
	// Taken is true if the name of the tag or repository is in use again, so that restoring it needs a new name.
	Taken bool `json:"taken,omitempty"`
}

// Trash is one page of deleted items that can still be restored.
type Trash struct {
	// Deleted lists the items on this page.
	Deleted []Deleted `json:"deleted"`
	// Next is the cursor to pass as `after` to get the next page. It is omitted on the last page.
	Next string `json:"next,omitempty"`
}

var (
	// ListRepositories lists the repositories that the caller may pull from, sorted by name.
	ListRepositories = Call[RepositoriesRequest, Repositories]{Path: "/repositories", Right: LoggedIn, Read: true}

	// ListTags lists a repository's tags, most recently pushed first.
	ListTags = Call[TagsRequest, Tags]{Path: "/tags", Right: MayPull, Repo: TagsRequest.repo, Read: true}

	// TagHistory lists the changes to a tag, newest first. The history is visible only to callers that may push, since
	// only they can restore earlier images.
	TagHistory = Call[TagRequest, []Move]{Path: "/tag/history", Right: MayPush, Repo: TagRequest.repo, Read: true}

	// SetTags points tags at an existing image. Use it to add, roll back or restore a tag.
	SetTags = Call[SetTagsRequest, None]{
		Path:   "/tag/set",
		Right:  MayPush,
		Repo:   SetTagsRequest.repo,
		Target: SetTagsRequest.target,
	}

	// DeleteImages moves tags or an image to the trash, even if they are in use. It skips tags that are gone or have
	// moved, and fails with `MANIFEST_UNKNOWN` if it skips all. An immutable tag makes the whole call fail, unless the
	// caller may override its policy.
	DeleteImages = Call[DeleteRequest, DeleteAnswer]{
		Path:   "/images/delete",
		Right:  MayDelete,
		Repo:   DeleteRequest.repo,
		Target: DeleteRequest.target,
	}

	// RestoreTags takes tags out of the trash, along with their images. If none of them can be restored, the call fails
	// with the error of the first.
	RestoreTags = Call[RestoreTagsRequest, RestoredTags]{
		Path:   "/tags/restore",
		Right:  MayPush,
		Repo:   RestoreTagsRequest.repo,
		Target: RestoreTagsRequest.target,
	}

	// DeleteRepository moves a repository to the trash.
	DeleteRepository = Call[RepositoryName, None]{
		Path:   "/repository/delete",
		Right:  MayDelete,
		Repo:   RepositoryName.repo,
		Target: RepositoryName.repo,
	}

	// RenameRepository renames a repository. The caller must also have the `push` permission on the new name.
	RenameRepository = Call[RepositoryRequest, RuleChange]{
		Path:   "/repository/rename",
		Right:  MayDelete,
		Repo:   RepositoryRequest.repo,
		To:     RepositoryRequest.to,
		Target: RepositoryRequest.target,
	}

	// RestoreRepository restores the most recently deleted repository with the given name. Restoring it under a
	// different name requires the same permissions as renaming it.
	RestoreRepository = Call[RepositoryRequest, RuleChange]{
		Path:   "/repository/restore",
		Right:  MayPush,
		Repo:   RepositoryRequest.repo,
		To:     RepositoryRequest.to,
		Target: RepositoryRequest.target,
	}

	// ListTrash lists the deleted tags, images and repositories that can be restored. It covers the repositories that
	// the caller may push to.
	ListTrash = Call[TrashRequest, Trash]{Path: "/trash", Right: LoggedIn, Read: true}
)
