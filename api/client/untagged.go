package client

import "time"

// UntaggedRequest asks for one page of a repository's untagged images.
type UntaggedRequest struct {
	// Repository is the name of the repository.
	Repository string `json:"repository"`
	// After is the `next` cursor of the previous page. Omit it for the first page.
	After string `json:"after,omitempty"`
}

func (r UntaggedRequest) repo() string { return r.Repository }

// IsFirstPage reports whether the request has no cursor.
func (r UntaggedRequest) IsFirstPage() bool { return r.After == "" }

// UntaggedImage is an image that clients can pull only by its digest.
type UntaggedImage struct {
	// Digest is the digest of the image's manifest.
	Digest string `json:"digest"`
	// FormerTag is the last tag that the image had. It is omitted if there was none, or if it is unknown.
	FormerTag string `json:"former_tag,omitempty"`
	// Since is when the image lost its last tag, or was pushed without one.
	Since time.Time `json:"since,omitzero"`
	// Bytes is the total size of the image, in bytes.
	Bytes int64 `json:"bytes"`
	// Platforms lists the image's platforms, such as `linux/amd64`.
	Platforms []string `json:"platforms,omitempty"`
	// Pushed is when the image was first stored in this repository.
	Pushed time.Time `json:"pushed"`
	// By is the user or robot that first pushed the image.
	By string `json:"by,omitempty"`
	// Pulled is when the image was last pulled. It is omitted if no pull has been recorded.
	Pulled time.Time `json:"pulled,omitzero"`
	// Reasons says what keeps the image, or when garbage collection will remove it, as `/why` does.
	Reasons []Reason `json:"reasons,omitempty"`
}

// Outlook says how an image came to have no tag, and what will happen to it.
type Outlook struct {
	// FormerTag is the last tag that the image had. It is omitted if there was none, or if it is unknown.
	FormerTag string `json:"former_tag,omitempty"`
	// Since is when the image lost its last tag, or was pushed without one. It is omitted for platforms and attachments.
	Since time.Time `json:"since,omitzero"`
	// Reasons says what keeps the image, or when garbage collection will remove it, as `/why` does.
	Reasons []Reason `json:"reasons,omitempty"`
}

// UntaggedPage is one page of a repository's untagged images.
type UntaggedPage struct {
	// Images lists up to 50 images, the most recently untagged first. The list can be empty even if more pages
	// follow.
	Images []UntaggedImage `json:"images"`
	// Next is the cursor to pass as `after` to get the next page. It is omitted on the last page.
	Next string `json:"next,omitempty"`
	// Withheld is true if the list is empty because the caller may not push to the repository.
	Withheld bool `json:"withheld,omitempty"`
}

// ListUntagged lists a repository's untagged images, without the platforms and attachments of other images. The list
// includes replaced images and those of deleted tags, so it is withheld unless the caller may push.
var ListUntagged = Call[UntaggedRequest, UntaggedPage]{
	Path:  "/images/untagged",
	Right: MayPull,
	Repo:  UntaggedRequest.repo,
	Read:  true,
}
