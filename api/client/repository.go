package client

import (
	"strings"
	"time"
)

// Repository describes a repository. Reclaimable is the unreferenced bytes, which garbage collection will remove.
type Repository struct {
	Name        string    `json:"name"`
	Tags        uint64    `json:"tags"`
	Manifests   uint64    `json:"manifests"`
	Bytes       int64     `json:"bytes"`
	Reclaimable int64     `json:"reclaimable"`
	Pushed      time.Time `json:"pushed,omitzero"`
	Pulled      time.Time `json:"pulled,omitzero"`
}

// ListRequest asks for a page of a list. After is the Next of the page before. Pattern selects repositories: NAME,
// PREFIX/** or **.
type ListRequest struct {
	Pattern    string `json:"pattern,omitempty"`
	Repository string `json:"repository,omitempty"`
	After      string `json:"after,omitempty"`
	// These ask for Repository.Reclaimable and Tag.Platforms, which take longer to compute.
	Reclaimable bool `json:"reclaimable,string,omitempty"`
	Platforms   bool `json:"platforms,string,omitempty"`
	// InUse asks for Tag.InUse.
	InUse bool `json:"in_use,string,omitempty"`
	// Fold leaves out tags such as sha256-….sig, and names them in Tag.Attached of their image.
	Fold bool `json:"fold,string,omitempty"`
}

func (r ListRequest) repo() string { return r.Repository }

// Repositories is a page of repositories. Next is the After of the next page. It is empty on the last one.
type Repositories struct {
	Repositories []Repository `json:"repositories"`
	Next         string       `json:"next,omitempty"`
}

// Tag describes a tag and its image.
type Tag struct {
	Name      string    `json:"name"`
	Digest    string    `json:"digest"`
	Bytes     int64     `json:"bytes"`
	Platforms []string  `json:"platforms,omitempty"`
	Attached  []string  `json:"attached,omitempty"` // signature, attestation, sbom or referrers
	Moved     time.Time `json:"moved"`
	Pushed    time.Time `json:"pushed"` // a restored tag keeps this time
	By        string    `json:"by,omitempty"`
	Pulled    time.Time `json:"pulled,omitzero"`
	InUse     []InUse   `json:"in_use,omitempty"`
}

// Tags is a page of tags, the most recently pushed first.
type Tags struct {
	Tags []Tag  `json:"tags"`
	Next string `json:"next,omitempty"`
}

// TagRequest names a tag.
type TagRequest struct {
	Repository string `json:"repository"`
	Tag        string `json:"tag"`
}

func (r TagRequest) repo() string { return r.Repository }

// Move is a change of a tag. Without a digest the tag was deleted.
type Move struct {
	Digest string    `json:"digest,omitempty"`
	Time   time.Time `json:"time"`
	By     string    `json:"by,omitempty"`
	Bytes  int64     `json:"bytes,omitempty"`
	// Tags has up to ten other tags that point at the image now.
	Tags []string `json:"tags,omitempty"`
	// Returned says that the move was a rollback or a restoration, and not a push.
	Returned bool `json:"returned,omitempty"`
	// Gone says that the image was removed for good. For an unreferenced image, Until is when that may happen.
	Gone  bool      `json:"gone,omitempty"`
	Until time.Time `json:"until,omitzero"`
}

// SetTagsRequest points tags at an image of the repository, or only takes the image out of the trash. Replace allows
// moving tags that point elsewhere. Pushed is the original push time of the tags. Without it, a tag from the
// trash keeps its push time, and policies treat other tags as newly pushed.
type SetTagsRequest struct {
	Repository string    `json:"repository"`
	Digest     string    `json:"digest"`
	Tags       []string  `json:"tags,omitempty"`
	Replace    bool      `json:"replace,omitempty"`
	Pushed     time.Time `json:"pushed,omitzero"`
}

func (r SetTagsRequest) repo() string { return r.Repository }

func (r SetTagsRequest) target() string {
	return r.Repository + "@" + r.Digest + " " + strings.Join(r.Tags, " ")
}

// DeleteRequest deletes tags, or if Digest is set, an image with all its tags.
type DeleteRequest struct {
	Repository string  `json:"repository"`
	Tags       []TagAt `json:"tags,omitempty"`
	Digest     string  `json:"digest,omitempty"`
}

// TagAt names a tag to delete if it still points at Digest, or wherever it points if Digest is empty.
type TagAt struct {
	Tag    string `json:"tag"`
	Digest string `json:"digest,omitempty"`
}

func (r DeleteRequest) repo() string { return r.Repository }

func (r DeleteRequest) target() string {
	if r.Digest != "" {
		return r.Repository + "@" + r.Digest
	}
	out := make([]string, 0, len(r.Tags))
	for _, t := range r.Tags {
		out = append(out, t.Tag)
	}
	return r.Repository + ":" + strings.Join(out, ",")
}

// DeleteAnswer counts the tags that were deleted.
type DeleteAnswer struct {
	Deleted int `json:"deleted"`
}

// RepositoryRequest names a repository, and another name for it where a call needs one.
type RepositoryRequest struct {
	Repository string `json:"repository"`
	To         string `json:"to,omitempty"`
}

func (r RepositoryRequest) repo() string { return r.Repository }

func (r RepositoryRequest) to() string { return r.To }

func (r RepositoryRequest) target() string { return strings.TrimSpace(r.Repository + " " + r.To) }

// Deleted is something in the trash. Without a tag and a digest it is a whole repository.
type Deleted struct {
	Repository string    `json:"repository"`
	Tag        string    `json:"tag,omitempty"`
	Digest     string    `json:"digest,omitempty"`
	Time       time.Time `json:"time,omitzero"`
	Pushed     time.Time `json:"pushed,omitzero"` // of a tag
	By         string    `json:"by,omitempty"`
	Bytes      int64     `json:"bytes"`
	Until      time.Time `json:"until"`
}

// Trash is a page of the trash.
type Trash struct {
	Deleted []Deleted `json:"deleted"`
	Next    string    `json:"next,omitempty"`
}

var (
	// ListRepositories lists the repositories that the caller may pull, by name.
	ListRepositories = Call[ListRequest, Repositories]{Path: "/repositories", Right: LoggedIn, Read: true}
	// ListTags lists a repository's tags.
	ListTags = Call[ListRequest, Tags]{Path: "/tags", Right: MayPull, Repo: ListRequest.repo, Read: true}
	// TagHistory lists the moves of a tag, the newest first. Only callers that may restore an image see the past.
	TagHistory = Call[TagRequest, []Move]{Path: "/tag/history", Right: MayPush, Repo: TagRequest.repo, Read: true}
	// SetTags points tags at an image.
	SetTags = Call[SetTagsRequest, None]{
		Path: "/tag/set", Right: MayPush, Repo: SetTagsRequest.repo, Target: SetTagsRequest.target,
	}
	// DeleteImages moves tags or an image to the trash.
	DeleteImages = Call[DeleteRequest, DeleteAnswer]{
		Path: "/images/delete", Right: MayDelete, Repo: DeleteRequest.repo, Target: DeleteRequest.target,
	}
	// DeleteRepository moves a repository to the trash.
	DeleteRepository = Call[RepositoryRequest, None]{
		Path: "/repository/delete", Right: MayDelete, Repo: RepositoryRequest.repo, Target: RepositoryRequest.target,
	}
	// RenameRepository renames a repository. The caller also needs the right to push to the new name.
	RenameRepository = Call[RepositoryRequest, RuleChange]{
		Path: "/repository/rename", Right: MayDelete, Repo: RepositoryRequest.repo, To: RepositoryRequest.to,
		Target: RepositoryRequest.target,
	}
	// RestoreRepository restores the most recently deleted repository with the name. If To is set, it becomes the new
	// name, which needs the same rights as RenameRepository.
	RestoreRepository = Call[RepositoryRequest, RuleChange]{
		Path: "/repository/restore", Right: MayPush, Repo: RepositoryRequest.repo, To: RepositoryRequest.to,
		Target: RepositoryRequest.target,
	}
	// ListTrash lists what was deleted in the repositories that the caller may push to.
	ListTrash = Call[ListRequest, Trash]{Path: "/trash", Right: LoggedIn, Read: true}
)
