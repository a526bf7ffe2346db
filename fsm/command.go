package fsm

import (
	"math"

	"github.com/opencontainers/go-digest"
)

// CommandID identifies a command, so that a command that is in the log twice is applied only once. Seq numbers the
// node's commands since its start, and Epoch rises with each start. The node no longer needs the answers to its
// commands with Seq <= Done.
type CommandID struct {
	Node  NodeID
	Epoch uint64
	Seq   uint64
	Done  uint64
}

// Command is one entry of the Raft log.
type Command interface {
	// apply checks the command, then changes the state. An error means that nothing was changed.
	apply(*change) (Answer, error)
}

// Answer is the result of a command. Its type is Done unless the command's comment names another one.
type Answer any

// Done reports success.
type Done struct{}

// Condition allows a change of a tag only if the tag is absent, or only if it points at Digest. The zero value allows
// every change.
type Condition struct {
	Absent bool
	Digest digest.Digest
}

// PutManifest stores a manifest of at most 4 MiB and points tags at it. The repository must have all blobs and
// manifests that it requires. The field If is a condition for the first tag. Counted is the last log index that the
// pushing node had applied before it counted the copies of the blobs. The push is refused if one of the blobs was
// deleted and uploaded again after that index, unless Counted is 0. Answer: PutManifestAnswer.
type PutManifest struct {
	Repo      Repo
	Digest    digest.Digest
	MediaType string
	Body      []byte
	Tags      []Tag
	If        Condition
	Counted   uint64
}

// PutManifestAnswer has the manifest's digest, and its subject's digest if it has one.
type PutManifestAnswer struct {
	Digest, Subject digest.Digest
}

// DeleteManifest moves a manifest and its tags to the trash. It is refused while an index lists the manifest, unless
// the manifest has a subject.
type DeleteManifest struct {
	Repo   Repo
	Digest digest.Digest
}

// DeleteTags moves tags to the trash, at most 10,000 at a time. Answer: DeleteTagsAnswer.
type DeleteTags struct {
	Repo Repo
	Tags []TagAt
}

// TagAt selects a tag if it still points at Digest. If Digest is empty, it selects the tag wherever it points.
type TagAt struct {
	Tag    Tag
	Digest digest.Digest
}

// DeleteTagsAnswer counts the tags that were deleted.
type DeleteTagsAnswer struct{ Deleted int }

// RestoreManifest points tags at a manifest, and takes the manifest out of the trash if the repository lacks it.
// Without Replace it is refused if one of the tags points at another manifest. Pushed is the push time for tags that
// don't point at this manifest yet, in ms since 1970, or 0 for now. TagsByTime sorts by the push time. Body is the
// result of State.DeletedBody. Without it each node reads its own copy in the trash, and stops if that is damaged.
type RestoreManifest struct {
	Repo    Repo
	Digest  digest.Digest
	Tags    []Tag
	Replace bool
	Pushed  uint64
	Body    []byte
}

// DeleteRepository deletes a repository. It can be restored until its lease ends.
type DeleteRepository struct {
	Repo Repo
}

// RestoreRepository restores the deleted repository Repo under the name As, which must be free. If several repositories
// named Repo were deleted, it restores the one that was deleted last.
type RestoreRepository struct {
	Repo, As Repo
}

// RenameRepository renames a repository. The new name must be free.
type RenameRepository struct {
	Repo, To Repo
}

// DeleteBlob unlinks a blob from a repository. It is refused while a manifest there names the blob. If Since isn't 0,
// it must equal the blob's Since. So a blob that was uploaded again in the meantime stays.
type DeleteBlob struct {
	Repo   Repo
	Digest digest.Digest
	Since  uint64
}

// LinkBlob links a blob to a repository after an upload. The origin is the node that has the first copy. Every upload
// changes the blob's Since.
type LinkBlob struct {
	Repo   Repo
	Digest digest.Digest
	Size   int64
	Origin NodeID
}

// MountBlob links a blob of the repository From, or of any repository if From is empty.
type MountBlob struct {
	Repo   Repo
	From   Repo
	Digest digest.Digest
}

// Renew renews the leases of blobs and manifests, so that clients can rely on them after asking whether they exist. It
// also records pulls.
type Renew struct {
	Uses []Use
}

// Use says that a client asked whether a blob or a manifest exists, or that it pulled a manifest.
type Use struct {
	Repo   Repo
	Digest digest.Digest
	Blob   bool // false for a manifest
	Pull   bool // the manifest was pulled
}

// Sweep removes unreferenced items with expired leases, about a thousand at a time. Leases are counted in hours that
// the cluster has run, so that a wrong clock can't end them. Hour is the number of the current hour. A Sweep with the
// next number begins the next hour.
//
// If Before isn't 0, the sweep ignores the hours, and ends all leases that were given before the log entry Before. Repo
// limits this to one repository, and Trash to items in the trash. Answer: SweepAnswer.
type Sweep struct {
	Hour   uint32
	Before uint64
	Repo   Repo
	Trash  bool
}

// SweepAnswer has what a sweep removed, and whether there is more to do.
type SweepAnswer struct {
	Removed int
	Freed   int64 // bytes of blobs
	More    bool
}

// Hold stops sweeps from removing anything while a backup runs, for at most Hours. Each backup has its own hold, and
// renews it by repeating the command. The hold ends with a Hold of 0 hours, or ten minutes after the last renewal.
type Hold struct {
	Hours  uint32
	Backup string // any ID
}

// PutPolicy adds a policy, or replaces the one of the same pattern.
type PutPolicy struct {
	Policy Policy
}

// DeletePolicy removes a policy.
type DeletePolicy struct {
	Pattern string
}

// BootNode records the start of a node.
type BootNode struct {
	ID                          NodeID
	Name, API, Cluster, Version string
	Epoch                       uint64
	Nonce                       string
	Level                       int // see Level
}

// ForgetNode removes the record of a node that left the cluster.
type ForgetNode struct {
	ID NodeID
}

// MarkNode marks a node as down for a long time (Away), or as about to leave (Draining). Blobs are then placed on other
// nodes.
type MarkNode struct {
	ID             NodeID
	Away, Draining bool
}

// CreateInvite stores the hash of an invite's key, and removes expired invites.
type CreateInvite struct {
	Hash    []byte
	Expires int64 // ms since 1970
}

// RedeemInvite removes an invite that was used.
type RedeemInvite struct {
	Hash []byte
}

// SetSetting changes a setting of the cluster. An empty value removes it.
type SetSetting struct {
	Key, Value string
}

// PutPrincipal adds a user or robot (Expected 0), or replaces the one with the generation Expected. It also adds
// Grants. The first user becomes administrator and turns access control on. Answer: PrincipalAnswer.
type PutPrincipal struct {
	Principal Principal
	Expected  uint64
	Grants    []Grant
}

// DeletePrincipal removes a user or robot and its grants.
type DeletePrincipal struct {
	Name string
}

// PrincipalAnswer has the new generation, and whether this is the cluster's first user.
type PrincipalAnswer struct {
	Generation uint64
	First      bool
}

// PutGrant adds a grant. It succeeds if the grant exists.
type PutGrant struct {
	Grant Grant
}

// DeleteGrant removes a grant.
type DeleteGrant struct {
	Grant Grant
}

// PutDocument adds a document (Expected 0), or replaces the one with the generation Expected. With Overwrite, Expected
// doesn't matter. Answer: DocumentAnswer.
type PutDocument struct {
	Document  Document
	Expected  uint64
	Overwrite bool
}

// DeleteDocument removes a document. If Expected isn't 0 it must be the document's generation.
type DeleteDocument struct {
	Kind, Name string
	Expected   uint64
}

// DocumentAnswer has the new generation.
type DocumentAnswer struct {
	Generation uint64
}

// Guarded is a command that a node authorized with one version of the permissions, given in Access. If the permissions
// have changed since, the command is refused with ErrAccessChanged, so a node with outdated permissions can't use them.
// Answer: the command's.
type Guarded struct {
	Access  uint64
	By      string // the user that asked for it; empty for anonymous callers
	Command Command
}

// AnyAccess as Guarded.Access skips the check of the version. It is for requests through the control socket, which need
// no permissions, and for the cluster's own changes.
const AnyAccess = math.MaxUint64
