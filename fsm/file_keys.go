package fsm

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strings"
	"unicode"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"
)

// These are the buckets of the state file. In their descriptions, "repo" is a repoID, a digest is stored as a hash, and
// a lease is encoded as described at leaseBytes. An inverted number has all its bits flipped, so that the newest entry
// sorts first. Buckets that serve as indexes have only keys, with empty values.
var (
	// bucketMeta holds single values, under the keys that are declared below.
	bucketMeta = []byte("meta")

	// bucketNames maps the name of a repository to its ID.
	bucketNames = []byte("names")
	// bucketDeleted indexes deleted repositories by (name, inverted deletion time, repo).
	bucketDeleted = []byte("deleted")
	// bucketRepos maps the ID of a repository to its repoRecord.
	bucketRepos = []byte("repos")
	// bucketDescriptions maps (repo, field) to a description or a README. Those are removed with the repoRecord.
	bucketDescriptions = []byte("descriptions")

	// bucketManifests maps (repo, digest) to a manifestRecord.
	bucketManifests = []byte("manifests")
	// bucketBodies maps (repo, digest) to the body of a manifest.
	bucketBodies = []byte("bodies")

	// bucketTags maps (repo, tag) to the tag's sortKey, followed by the digest of its manifest.
	bucketTags = []byte("tags")
	// bucketMoves indexes tags by push time. Its keys are (repo, sortKey, tag).
	bucketMoves = []byte("moves")
	// bucketTagged indexes tags by manifest. Its keys are (repo, digest, tag).
	bucketTagged = []byte("tagged")
	// bucketHistory maps (repo, tag, separator, inverted log index) to an entry in the tag's history.
	bucketHistory = []byte("history")
	// bucketUnwanted remembers the tags that were deleted from mirrored repositories. It maps (repo, tag) to a digest.
	bucketUnwanted = []byte("unwanted")
	// bucketPulls maps (repo, digest) to the time and the cluster hour at which a manifest was last pulled.
	bucketPulls = []byte("pulls")

	// bucketBlobs maps a digest to a blobRecord.
	bucketBlobs = []byte("blobs")
	// bucketObjects maps a digest to the objectRecord of its object in the registry's S3 bucket.
	bucketObjects = []byte("objects")
	// bucketRetired maps the key of an object that is waiting for its deletion to a retiredRecord.
	bucketRetired = []byte("retired")
	// bucketNotices maps the name of a notice in the S3 bucket to the cluster hour in which it became known.
	bucketNotices = []byte("notices")
	// bucketLinks lists the blobs of each repository. It maps (repo, digest) to the blob's lease, which may be empty.
	bucketLinks = []byte("links")
	// bucketUploaded has the key (repo, digest) for each blob of a mirrored repository that came from a client instead
	// of the upstream. The key stays the same while the blob is in the trash, and is removed with the link.
	bucketUploaded = []byte("uploaded")
	// bucketNeeds indexes manifests by what they reference. Its keys are (repo, referenced digest, creation time of the
	// manifest, digest of the manifest).
	bucketNeeds = []byte("needs")

	// bucketReferrers maps (repo, subject, digest) to a referrer record.
	bucketReferrers = []byte("referrers")
	// bucketOrphaned has the key (repo, subject) for each subject that was removed but still has referrers.
	bucketOrphaned = []byte("orphaned")
	// bucketKinds indexes referrers by artifact type. Its keys are (repo, subject, SHA-256 of the type, digest).
	bucketKinds = []byte("kinds")

	// bucketLeases maps an item to its lease. The leases of blobs are in bucketLinks instead.
	bucketLeases = []byte("leases")
	// bucketDue indexes all leases in the order in which they expire. Its keys are (lease, item).
	bucketDue = []byte("due")
	// bucketPolicies maps the Key of a policy to a PolicyUse, which a policyExtension may follow.
	bucketPolicies = []byte("policies")

	// bucketNodes maps a node ID to a model.Node.
	bucketNodes = []byte("nodes")
	// bucketSenders maps a node ID to the sender record that is used to deduplicate the node's commands.
	bucketSenders = []byte("proposers")
	// bucketAnswers maps (node ID, boot epoch, sequence number) to the encoded result of a command.
	bucketAnswers = []byte("answers")
	// bucketInvites maps the hash of an invite's key to the Invite.
	bucketInvites = []byte("invites")

	// bucketSettings maps the name of a cluster setting to its value.
	bucketSettings = []byte("settings")
	// bucketPrincipals maps the name of a user or robot to a Principal.
	bucketPrincipals = []byte("principals")
	// bucketGrants maps (subject, permission, pattern) to a Grant.
	bucketGrants = []byte("grants")
	// bucketDocuments maps (kind, name) to a Document.
	bucketDocuments = []byte("documents")
	// bucketEvents maps a sequence number to an eventRecord.
	bucketEvents = []byte("events")
	// bucketAudit holds the replicated audit log. See audit.go for its keys.
	bucketAudit = []byte("audit")
	// bucketLarge maps (bucket name, key) to a nested bucket that holds one large value. See file_keys.go.
	bucketLarge = []byte("large")

	// repoBuckets are the buckets that hold the content of repositories. Removing a deleted repository clears its keys
	// from these buckets. Its entries in bucketLeases remain until they expire.
	repoBuckets = [][]byte{
		bucketManifests, bucketBodies, bucketTags, bucketMoves, bucketTagged, bucketHistory, bucketPulls, bucketLinks,
		bucketNeeds, bucketReferrers, bucketOrphaned, bucketKinds, bucketUnwanted,
	}
	// sharedBuckets are the buckets that aren't in repoBuckets.
	sharedBuckets = [][]byte{
		bucketMeta, bucketNames, bucketDeleted, bucketRepos, bucketBlobs, bucketLeases, bucketDue, bucketPolicies,
		bucketNodes, bucketSenders, bucketAnswers, bucketInvites, bucketSettings, bucketPrincipals, bucketGrants,
		bucketDocuments, bucketEvents, bucketLarge, bucketAudit, bucketDescriptions, bucketUploaded,
		bucketObjects, bucketRetired, bucketNotices,
	}
)

// These are the keys in bucketMeta.
var (
	// keyScanRules holds the log index of the last change to the allowlist, or to a policy with rules about scans.
	keyScanRules     = []byte("scan-rules")
	keyApplied       = []byte("applied")
	keyTerm          = []byte("term")
	keyTime          = []byte("time")
	keyLatest        = []byte("latest")
	keyFormat        = []byte("format")   // the state's command level; absent at level 1
	keyChecksum      = []byte("checksum") // see file_checksum.go
	keyConfiguration = []byte("configuration")
	keyCounts        = []byte("counts")
	keyLastRepo      = []byte("lastRepo")
	keyLastBlob      = []byte("lastBlob") // log index of the last upload that created a blob record
	keyLastEvent     = []byte("lastEvent")
	keyHour          = []byte("hour")
	keyCollection    = []byte("collection")
	keyForcedSweep   = []byte("forcedSweep") // time of the last SweepBatch that a user asked for
	keyHolds         = []byte("holds")
	keyBucket        = []byte("bucket")
	keyBucketWork    = []byte("bucketWork")
	keyLastChange    = []byte("lastChange") // log index of the last command that calls for a snapshot
)

const separator = "\x00"

// key joins names into a key. No name contains the separator, so keys sort in the same order as their parts.
func key(parts ...string) []byte {
	return []byte(strings.Join(parts, separator))
}

// prefix returns the prefix of all keys that start with the given parts and continue with more parts.
func prefix(parts ...string) []byte {
	return []byte(strings.Join(parts, separator) + separator)
}

// number encodes n as eight big-endian bytes, which sort in numeric order.
func number(n uint64) []byte {
	return binary.BigEndian.AppendUint64(nil, n)
}

// read decodes the record that is stored under a key. If the key doesn't exist, it returns the zero value and false.
func read[T any](tx *bolt.Tx, bucket, k []byte) (rec T, found bool, err error) {
	value := valueOf(tx, bucket, k)
	if value == nil {
		return rec, false, nil
	}

	err = decode(value, &rec)
	return rec, true, err
}

// readNumber returns a number from bucketMeta, or 0 if the key doesn't exist.
func readNumber(tx *bolt.Tx, k []byte) uint64 {
	value := tx.Bucket(bucketMeta).Get(k)
	if len(value) != 8 {
		return 0
	}

	return binary.BigEndian.Uint64(value)
}

// maxID is the maximum length of an ID, in bytes.
const maxID = 255

// checkID returns ErrIDInvalid if an ID or a name can't be used as a key in the state file. Without this check the
// write would fail, and that log entry would stop every node, and would stop it again after each restart.
func checkID(s string) error {
	if len(s) == 0 || len(s) > maxID || strings.ContainsFunc(s, unicode.IsControl) {
		return fmt.Errorf("%w: %.80q", ErrIDInvalid, s)
	}
	return nil
}

// repoID identifies a repository. Keys contain the ID instead of the name, so they don't change when the repository is
// renamed or deleted.
//
// The ID of a repository is even, and the next odd number identifies its trash. Deleted items are stored under the odd
// ID, where ordinary queries don't find them.
type repoID uint32

// repoBytes is the length of an encoded repoID.
const repoBytes = 4

func (r repoID) trash() repoID { return r | 1 }
func (r repoID) live() repoID  { return r &^ 1 }
func (r repoID) isTrash() bool { return r == r.trash() }

// key returns the repository's ID followed by the parts, without separators. With no parts, it returns the prefix of
// all keys of the repository.
func (r repoID) key(parts ...string) []byte {
	size := repoBytes
	for _, part := range parts {
		size += len(part)
	}

	k := binary.BigEndian.AppendUint32(make([]byte, 0, size), uint32(r))
	for _, part := range parts {
		k = append(k, part...)
	}

	return k
}

// leadingRepo decodes the repoID at the start of a key or value.
func leadingRepo(k []byte) repoID {
	return repoID(binary.BigEndian.Uint32(k))
}

// hash is the binary form in which the state file stores a digest: one byte for the algorithm, then the raw checksum.
type hash string

// algorithms lists the digest algorithms that the registry accepts. The first byte of a hash is an index into this
// list.
var algorithms = []digest.Algorithm{"", digest.SHA256, digest.SHA512}

// noHash stands for an invalid digest. Nothing is stored under it, so looking it up finds nothing.
const noHash hash = "\x00"

// hashOf converts a digest to its binary form. It returns noHash if the digest is invalid.
func hashOf(d digest.Digest) hash {
	for i, algorithm := range algorithms[1:] {
		digits, ok := strings.CutPrefix(string(d), string(algorithm)+":")
		if !ok || len(digits) != 2*algorithm.Size() {
			continue
		}

		raw := make([]byte, 1+len(digits)/2)
		raw[0] = byte(i + 1)
		if _, err := hex.Decode(raw[1:], []byte(digits)); err == nil {
			return hash(raw)
		}
	}

	return noHash
}

func (h hash) digest() digest.Digest {
	if h == "" || int(h[0]) >= len(algorithms) {
		return ""
	}

	return digest.NewDigestFromEncoded(algorithms[h[0]], hex.EncodeToString([]byte(h[1:])))
}

func digests(hashes []hash) []digest.Digest {
	list := make([]digest.Digest, 0, len(hashes))
	for _, h := range hashes {
		list = append(list, h.digest())
	}

	return list
}

// hasPrefix reports whether any key in a bucket starts with keyPrefix.
func hasPrefix(tx *bolt.Tx, bucket, keyPrefix []byte) bool {
	k, _ := tx.Bucket(bucket).Cursor().Seek(keyPrefix)
	return k != nil && bytes.HasPrefix(k, keyPrefix)
}

// recordsOf decodes the values of all keys that start with keyPrefix.
func recordsOf[T any](tx *bolt.Tx, bucket, keyPrefix []byte) ([]T, error) {
	var records []T

	cursor := tx.Bucket(bucket).Cursor()
	for k, v := cursor.Seek(keyPrefix); k != nil && bytes.HasPrefix(k, keyPrefix); k, v = cursor.Next() {
		if bytes.Equal(v, largeMark) {
			v = valueOf(tx, bucket, k)
		}

		var rec T
		if err := decode(v, &rec); err != nil {
			return nil, err
		}
		records = append(records, rec)
	}

	return records, nil
}

// keysBelow returns up to limit keys that start with keyPrefix, with the prefix removed.
func keysBelow[T ~string](tx *bolt.Tx, bucket, keyPrefix []byte, limit int) []T {
	keys, _ := page[T](tx, bucket, keyPrefix, "", limit)
	return keys
}

// page returns up to limit keys that start with keyPrefix, with the prefix removed, and reports whether there are more.
// To get the next page, pass the last returned key as after.
func page[T ~string](tx *bolt.Tx, bucket, keyPrefix []byte, after string, limit int) ([]T, bool) {
	cursor := tx.Bucket(bucket).Cursor()
	start := append(bytes.Clone(keyPrefix), after...)

	k, _ := cursor.Seek(start)
	if after != "" && bytes.Equal(k, start) {
		k, _ = cursor.Next()
	}

	var keys []T
	for ; k != nil && bytes.HasPrefix(k, keyPrefix); k, _ = cursor.Next() {
		if len(keys) == limit {
			return keys, true
		}

		if keys == nil {
			keys = make([]T, 0, min(limit, 128))
		}
		keys = append(keys, T(k[len(keyPrefix):]))
	}

	return keys, false
}

// bbolt rewrites a whole page when one of its keys changes, and a page holds at least two keys, however large their
// values are. Storing a tiny manifest next to a 4 MiB manifest would therefore write megabytes. To avoid that, each
// large value is stored in its own nested bucket in bucketLarge, and its original key holds only a placeholder.

// largeSize is the size in bytes above which a value gets its own bucket.
const largeSize = 8 << 10

var (
	// largeMark is the placeholder for a large value. No record or manifest starts with a zero byte.
	largeMark = []byte("\x00large")
	// largeKey is the only key in the nested bucket of a large value.
	largeKey = []byte("value")
)

// valueOf returns the value of a key, whether it is small or large, or nil if the key doesn't exist. The bytes are only
// valid during the transaction.
func valueOf(tx *bolt.Tx, bucket, k []byte) []byte {
	value := tx.Bucket(bucket).Get(k)
	if !bytes.Equal(value, largeMark) {
		return value
	}

	nested := tx.Bucket(bucketLarge).Bucket(largeName(bucket, k))
	if nested == nil {
		// The file is damaged. The caller will notice when it fails to decode the placeholder.
		return largeMark
	}

	return nested.Get(largeKey)
}

// putLarge stores a value that may be large. To replace a large value with a small one, delete the key first.
func putLarge(tx *bolt.Tx, bucket, k, value []byte) error {
	if len(value) <= largeSize {
		return tx.Bucket(bucket).Put(k, value)
	}

	nested, err := tx.Bucket(bucketLarge).CreateBucketIfNotExists(largeName(bucket, k))
	if err != nil {
		return err
	}
	if err := nested.Put(largeKey, value); err != nil {
		return err
	}

	return tx.Bucket(bucket).Put(k, largeMark)
}

// deleteValue deletes a key. If the value is large, it also deletes the nested bucket that holds it.
func deleteValue(tx *bolt.Tx, bucket, k []byte) error {
	if bytes.Equal(tx.Bucket(bucket).Get(k), largeMark) {
		if err := tx.Bucket(bucketLarge).DeleteBucket(largeName(bucket, k)); err != nil {
			return err
		}
	}

	return tx.Bucket(bucket).Delete(k)
}

func largeName(bucket, k []byte) []byte {
	return bytes.Join([][]byte{bucket, k}, []byte(separator))
}
