package client

import "time"

// Collection describes garbage collection, which removes unreferenced content after a grace period, its lease.
type Collection struct {
	// Since is when the last hourly collection began. Removed and Freed (in bytes) count from then on.
	Since        time.Time     `json:"since,omitzero"`
	Removed      int           `json:"removed"`
	Freed        int64         `json:"freed"`
	TotalRemoved int           `json:"total_removed"`
	TotalFreed   int64         `json:"total_freed"`
	Next         []Reclaimable `json:"next"`
}

// Reclaimable says how many bytes will be removed at the time When, unless clients use them before. Repository is the
// repository that has most of them.
type Reclaimable struct {
	When       time.Time `json:"when"`
	Bytes      int64     `json:"bytes"`
	Repository string    `json:"repository"`
}

// CollectRequest removes everything that nothing refers to, without waiting for its lease to end. Repository limits
// this to one repository, and Trash to things in the trash.
type CollectRequest struct {
	Repository string `json:"repository,omitempty"`
	Trash      bool   `json:"trash,omitempty"`
}

func (r CollectRequest) repo() string { return r.Repository }

func (r CollectRequest) target() string {
	if r.Trash {
		return r.Repository + " trash"
	}
	return r.Repository
}

// PurgeRequest names an image of a repository or of its trash.
type PurgeRequest struct {
	Repository string `json:"repository"`
	Digest     string `json:"digest"`
}

func (r PurgeRequest) repo() string { return r.Repository }

func (r PurgeRequest) target() string { return r.Repository + "@" + r.Digest }

// Collected is what a node or the cluster has removed. Freed counts the bytes of each blob once, not once for each
// node. It is 0 for callers without pull on **, since it depends on the blobs of other repositories.
type Collected struct {
	Removed int   `json:"removed"`
	Freed   int64 `json:"freed,omitempty"`
	// Waiting lists nodes that didn't answer. They remove their files within an hour of their return.
	Waiting []string `json:"waiting,omitempty"`
	// Shared lists the layers of a purged image that stay, because other images have them too. Callers without pull on **
	// learn only about images of the same repository.
	Shared []string `json:"shared,omitempty"`
}

// Reason is one reason why a repository keeps a blob or a manifest. Path is a chain of manifests: the first refers to
// it, the second to the first, and so on. Tags point at the last one, or at the manifest itself if Path is empty.
type Reason struct {
	Repository string    `json:"repository"`
	Path       []string  `json:"path,omitempty"`
	Tags       []string  `json:"tags,omitempty"`
	Until      time.Time `json:"until,omitzero"`
	// InUse has the lists that have one of these manifests or tags in use.
	InUse []InUse `json:"in_use,omitempty"`
}

// WhyRequest names a blob or a manifest. The digest may be short, see DigestRequest. Repository limits the answer
// to one repository. With it, Tag can take the place of Digest.
type WhyRequest struct {
	Digest     string `json:"digest,omitempty"`
	Repository string `json:"repository,omitempty"`
	Tag        string `json:"tag,omitempty"`
}

var (
	// GetCollection returns what was removed, and what will be.
	GetCollection = Call[None, Collection]{Path: "/collection", Right: AdminUnlessOpen, Read: true}
	// Collect removes at once what nothing refers to. Without a repository it needs admin on **.
	Collect = Call[CollectRequest, Collected]{
		Path: "/collection/now", Right: MayAdmin, Repo: CollectRequest.repo, Target: CollectRequest.target,
	}
	// Purge removes an image for good, with the files that only this image needs.
	Purge = Call[PurgeRequest, Collected]{
		Path: "/images/purge", Right: MayAdmin, Repo: PurgeRequest.repo, Target: PurgeRequest.target,
	}
	// Why returns why a blob or a manifest is kept, in the first 1,000 repositories that have it and that the caller
	// may pull. Images without a tag are listed only to callers that may push.
	Why = Call[WhyRequest, []Reason]{Path: "/why", Right: LoggedIn, Read: true}
)
