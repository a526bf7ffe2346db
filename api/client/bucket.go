package client

import (
	"errors"
	"time"
)

// BucketLocation says where a bucket is. Each node takes its credentials from its own environment.
type BucketLocation struct {
	// URL has the form `s3://BUCKET/PREFIX`.
	URL string `json:"url,omitempty" api:"nonempty"`
	// Endpoint is the URL of the S3 server. The default is the node's `AWS_ENDPOINT_URL`, or else Amazon.
	Endpoint string `json:"endpoint,omitempty" api:"nonempty"`
	// Region is the bucket's region. The default is the node's `AWS_REGION`, or else what the server reports.
	Region string `json:"region,omitempty" api:"nonempty"`
	// Addressing is `path` or `virtual`. By default, only well-known providers get virtual host names.
	Addressing string `json:"addressing,omitempty" api:"nonempty"`
	// Redirect is the endpoint from which clients download large layers. In a request, `on` stands for `endpoint`, and
	// `off` ends the redirects.
	Redirect string `json:"redirect,omitempty" api:"nonempty"`
}

func (l BucketLocation) target() string {
	return summarize(withoutCredentials(l.URL),
		Setting{Name: "endpoint", Field: &l.Endpoint, Syntax: Address},
		Setting{Name: "region", Field: &l.Region},
		Setting{Name: "addressing", Field: &l.Addressing},
		Setting{Name: "redirect", Field: &l.Redirect, Syntax: Address},
	)
}

// BucketRequest adds a bucket, or changes the given settings of the existing one.
type BucketRequest struct {
	BucketLocation
	// EncryptTo lists the age recipients of the snapshots. A new bucket needs either this field or `in_clear`.
	EncryptTo []string `json:"encrypt_to,omitempty"`
	// InClear stores the snapshots without encryption, although they contain credentials.
	InClear bool `json:"in_clear,omitempty"`
}

func (r BucketRequest) target() string {
	return summarize(r.BucketLocation.target(),
		Setting{Name: "encrypt-to", Field: &r.EncryptTo}, Setting{Name: "in-clear", Field: &r.InClear})
}

func (r *BucketRequest) receiveEmpty(field string) error {
	isAboutEncryption := field == "encrypt_to" || field == "in_clear"
	if isAboutEncryption && len(r.EncryptTo) == 0 && !r.InClear {
		return errors.New("to change the encryption of snapshots, list recipients in encrypt_to, or set in_clear to true")
	}
	return nil
}

// Bucket describes the S3 bucket that holds the registry's layers.
type Bucket struct {
	BucketLocation
	// Mode is `active`, `paused` or `leaving`. It is empty if the registry has no bucket.
	Mode string `json:"mode"`
	// Reason says why the bucket is paused.
	Reason string `json:"reason,omitempty"`
	// Stored counts the blobs that the bucket holds.
	Stored ObjectTotal `json:"stored"`
	// Waiting counts the blobs that have yet to be uploaded.
	Waiting ObjectTotal `json:"waiting"`
	// Suspect counts the objects that may be missing or damaged. Their blobs count as waiting.
	Suspect ObjectTotal `json:"suspect"`
	// Retired counts the objects that are going to be deleted.
	Retired ObjectTotal `json:"retired"`
	// Snapshot is the time of the newest snapshot.
	Snapshot time.Time `json:"snapshot,omitzero"`
	// SnapshotLacks is the number of layers and manifests that images need, but that snapshot lacks.
	SnapshotLacks int `json:"snapshot_lacks,omitempty"`
	// Incomplete names those of up to 100 such images that the caller may pull.
	Incomplete []string `json:"incomplete,omitempty"`
	// Requested is the position in the Raft log of the last request for a snapshot.
	Requested uint64 `json:"requested"`
	// Synced is the position in the Raft log up to which the newest snapshot is known to reach.
	Synced uint64 `json:"synced"`
	// Faults says which nodes can't use the bucket, and why.
	Faults []string `json:"faults,omitempty"`
}

// ObjectTotal counts blobs or objects.
type ObjectTotal struct {
	// Count is their number.
	Count int64 `json:"count"`
	// Bytes is their total size.
	Bytes int64 `json:"bytes"`
}

// BucketQuery selects how recent the faults of a bucket are.
type BucketQuery struct {
	// Check makes each node try the bucket first. Otherwise, the results can be a minute old.
	Check bool `json:"check,omitempty,string"`
}

// Takeover describes what a cluster finds when it resumes its bucket.
type Takeover struct {
	// Notices is greater than 0 if another cluster has used the bucket since this cluster's state was saved.
	Notices int `json:"notices"`
	// Missing is the number of objects that are gone, or that another cluster is deleting.
	Missing int `json:"missing"`
	// Incomplete names images that need such an object, and whose layer no node has.
	Incomplete []string `json:"incomplete,omitempty"`
	// Unexamined is the number of missing objects whose images weren't looked up.
	Unexamined int `json:"unexamined,omitempty"`
}

var (
	// GetBucket describes the bucket.
	GetBucket = Call[BucketQuery, Bucket]{Path: "/bucket", Right: MayMonitor, Read: true}

	// SetBucket tests a bucket from every node, and then begins to move the layers there.
	SetBucket = Call[BucketRequest, Bucket]{Path: "/bucket/set", Target: BucketRequest.target}

	// SyncBucket asks for a snapshot. All earlier pushes can be restored from the bucket once `synced` has reached the
	// `requested` of this response.
	SyncBucket = Call[None, Bucket]{Path: "/bucket/sync", Right: MayBackUp}

	// PauseBucket makes the cluster stop writing and deleting. New layers stay on the disks.
	PauseBucket = Call[None, None]{Path: "/bucket/pause"}

	// PlanTakeover reports what resuming the bucket would find, and changes nothing.
	PlanTakeover = Call[BucketLocation, Takeover]{Path: "/bucket/plan", Stability: Internal, Audit: AuditLocally}

	// ResumeBucket takes over the bucket, or a copy of it at another location.
	ResumeBucket = Call[BucketLocation, Takeover]{Path: "/bucket/resume", Target: BucketLocation.target}

	// RemoveBucket begins to move the layers back to the disks. The objects stay in the bucket.
	RemoveBucket = Call[None, None]{Path: "/bucket/remove"}
)
