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

// These are the tables of the state file. bbolt calls them buckets, but Pier reserves that word for S3.
//
// In their descriptions, "repo" is a repoID, a digest is stored as a hash, and
// a lease is encoded as described at leaseBytes. An inverted number has all its bits flipped, so that the newest entry
// sorts first. Tables that serve as indexes have only keys, with empty values.
var (
	// tableMeta holds single values, under the keys that are declared below.
	tableMeta = []byte("meta")

	// tableNames maps the name of a repository to its ID.
	tableNames = []byte("names")
	// tableDeleted indexes deleted repositories by (name, inverted deletion time, repo).
	tableDeleted = []byte("deleted")
	// tableRepos maps the ID of a repository to its repoRecord.
	tableRepos = []byte("repos")
	// tableDescriptions maps (repo, field) to a description or a README. Those are removed with the repoRecord.
	tableDescriptions = []byte("descriptions")

	// tableManifests maps (repo, digest) to a manifestRecord.
	tableManifests = []byte("manifests")
	// tableBodies maps (repo, digest) to the body of a manifest.
	tableBodies = []byte("bodies")

	// tableTags maps (repo, tag) to the tag's sortKey, followed by the digest of its manifest.
	tableTags = []byte("tags")
	// tableMoves indexes tags by push time. Its keys are (repo, sortKey, tag).
	tableMoves = []byte("moves")
	// tableTagged indexes tags by manifest. Its keys are (repo, digest, tag).
	tableTagged = []byte("tagged")
	// tableHistory maps (repo, tag, separator, inverted log index) to an entry in the tag's history.
	tableHistory = []byte("history")
	// tableUnwanted remembers the tags that were deleted from mirrored repositories. It maps (repo, tag) to a digest.
	tableUnwanted = []byte("unwanted")
	// tablePulls maps (repo, digest) to the time and the cluster hour at which a manifest was last pulled.
	tablePulls = []byte("pulls")

	// tableUntagged maps (repo, digest) to an untaggedRecord.
	tableUntagged = []byte("untagged")
	// tableUntaggedOrder indexes those records, newest first. Its keys are (repo, inverted cluster hour, inverted log
	// index, digest).
	tableUntaggedOrder = []byte("untaggedOrder")
	// tableDormant indexes the images that the keep-untagged rule keeps without a lease. Its keys are (repo, cluster hour
	// of the last use, digest).
	tableDormant = []byte("dormant")

	// tableBlobs maps a digest to a blobRecord.
	tableBlobs = []byte("blobs")
	// tableObjects maps a digest to the objectRecord of its object in the registry's S3 bucket.
	tableObjects = []byte("objects")
	// tableRetired maps the key of an object that is waiting for its deletion to a retiredRecord.
	tableRetired = []byte("retired")
	// tableNotices maps the name of a notice in the S3 bucket to the cluster hour in which it became known.
	tableNotices = []byte("notices")
	// tableLinks lists the blobs of each repository. It maps (repo, digest) to the blob's lease, which may be empty.
	tableLinks = []byte("links")
	// tableUploaded has the key (repo, digest) for each blob of a mirrored repository that came from a client instead
	// of the upstream. The key stays the same while the blob is in the trash, and is removed with the link.
	tableUploaded = []byte("uploaded")
	// tableNeeds indexes manifests by what they reference. Its keys are (repo, referenced digest, creation time of the
	// manifest, digest of the manifest).
	tableNeeds = []byte("needs")

	// tableReferrers maps (repo, subject, digest) to a referrer record.
	tableReferrers = []byte("referrers")
	// tableOrphaned has the key (repo, subject) for each subject that was removed but still has referrers.
	tableOrphaned = []byte("orphaned")
	// tableKinds indexes referrers by artifact type. Its keys are (repo, subject, SHA-256 of the type, digest).
	tableKinds = []byte("kinds")

	// tableLeases maps an item to its lease. The leases of blobs are in tableLinks instead.
	tableLeases = []byte("leases")
	// tableDue indexes all leases in the order in which they expire. Its keys are (lease, item).
	tableDue = []byte("due")
	// tablePolicies maps the Key of a policy to a PolicyUse, which a policyExtension may follow.
	tablePolicies = []byte("policies")

	// tableNodes maps a node ID to a model.Node.
	tableNodes = []byte("nodes")
	// tableSenders maps a node ID to the sender record that is used to deduplicate the node's commands.
	tableSenders = []byte("proposers")
	// tableAnswers maps (node ID, boot epoch, sequence number) to the encoded result of a command.
	tableAnswers = []byte("answers")
	// tableInvites maps the hash of an invite's key to the Invite.
	tableInvites = []byte("invites")

	// tableSettings maps the name of a cluster setting to its value.
	tableSettings = []byte("settings")
	// tablePrincipals maps the name of a user or robot to a Principal.
	tablePrincipals = []byte("principals")
	// tableGrants maps (subject, permission, pattern) to a Grant.
	tableGrants = []byte("grants")
	// tableDocuments maps (kind, name) to a Document.
	tableDocuments = []byte("documents")
	// tableEvents maps a sequence number to an eventRecord.
	tableEvents = []byte("events")
	// tableAudit holds the replicated audit log. See audit.go for its keys.
	tableAudit = []byte("audit")
	// tableLarge maps (table name, key) to a nested table that holds one large value. See file_keys.go.
	tableLarge = []byte("large")

	// repoTables are the tables that hold the content of repositories. Removing a deleted repository clears its keys
	// from these tables. Its entries in tableLeases remain until they expire.
	repoTables = [][]byte{
		tableManifests, tableBodies, tableTags, tableMoves, tableTagged, tableHistory, tablePulls, tableLinks,
		tableNeeds, tableReferrers, tableOrphaned, tableKinds, tableUnwanted, tableUntagged, tableUntaggedOrder,
		tableDormant,
	}
	// sharedTables are the tables that aren't in repoTables.
	sharedTables = [][]byte{
		tableMeta, tableNames, tableDeleted, tableRepos, tableBlobs, tableLeases, tableDue, tablePolicies,
		tableNodes, tableSenders, tableAnswers, tableInvites, tableSettings, tablePrincipals, tableGrants,
		tableDocuments, tableEvents, tableLarge, tableAudit, tableDescriptions, tableUploaded,
		tableObjects, tableRetired, tableNotices,
	}
)

// These are the keys in tableMeta.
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
func read[T any](tx *bolt.Tx, table, k []byte) (rec T, found bool, err error) {
	value := valueOf(tx, table, k)
	if value == nil {
		return rec, false, nil
	}

	err = decode(value, &rec)
	return rec, true, err
}

// parseNumber reverses number. It returns 0 for a missing value, and for one of another length.
func parseNumber(value []byte) uint64 {
	if len(value) != 8 {
		return 0
	}

	return binary.BigEndian.Uint64(value)
}

// readNumber returns a number from tableMeta, or 0 if the key doesn't exist.
func readNumber(tx *bolt.Tx, k []byte) uint64 {
	return parseNumber(tx.Bucket(tableMeta).Get(k))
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

	return digest.Digest(string(algorithms[h[0]]) + ":" + hex.EncodeToString([]byte(h[1:])))
}

func digests(hashes []hash) []digest.Digest {
	list := make([]digest.Digest, 0, len(hashes))
	for _, h := range hashes {
		list = append(list, h.digest())
	}

	return list
}

// hasPrefix reports whether any key in a table starts with keyPrefix.
func hasPrefix(tx *bolt.Tx, table, keyPrefix []byte) bool {
	return seeksTo(tx.Bucket(table).Cursor(), keyPrefix)
}

// seeksTo is like hasPrefix, but reuses a cursor.
func seeksTo(cursor *bolt.Cursor, keyPrefix []byte) bool {
	k, _ := cursor.Seek(keyPrefix)
	return k != nil && bytes.HasPrefix(k, keyPrefix)
}

// recordsOf decodes the values of all keys that start with keyPrefix.
func recordsOf[T any](tx *bolt.Tx, table, keyPrefix []byte) ([]T, error) {
	var records []T

	cursor := tx.Bucket(table).Cursor()
	for k, v := cursor.Seek(keyPrefix); k != nil && bytes.HasPrefix(k, keyPrefix); k, v = cursor.Next() {
		if bytes.Equal(v, largeMark) {
			v = valueOf(tx, table, k)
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
func keysBelow[T ~string](tx *bolt.Tx, table, keyPrefix []byte, limit int) []T {
	keys, _ := page[T](tx, table, keyPrefix, "", limit)
	return keys
}

// page returns up to limit keys that start with keyPrefix, with the prefix removed, and reports whether there are more.
// To get the next page, pass the last returned key as after.
func page[T ~string](tx *bolt.Tx, table, keyPrefix []byte, after string, limit int) ([]T, bool) {
	cursor := tx.Bucket(table).Cursor()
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
// large value is stored in its own nested table in tableLarge, and its original key holds only a placeholder.

// largeSize is the size in bytes above which a value gets its own table.
const largeSize = 8 << 10

var (
	// largeMark is the placeholder for a large value. No record or manifest starts with a zero byte.
	largeMark = []byte("\x00large")
	// largeKey is the only key in the nested table of a large value.
	largeKey = []byte("value")
)

// valueOf returns the value of a key, whether it is small or large, or nil if the key doesn't exist. The bytes are only
// valid during the transaction.
func valueOf(tx *bolt.Tx, table, k []byte) []byte {
	value := tx.Bucket(table).Get(k)
	if !bytes.Equal(value, largeMark) {
		return value
	}

	nested := tx.Bucket(tableLarge).Bucket(largeName(table, k))
	if nested == nil {
		// The file is damaged. The caller will notice when it fails to decode the placeholder.
		return largeMark
	}

	return nested.Get(largeKey)
}

// putLarge stores a value that may be large. To replace a large value with a small one, delete the key first.
func putLarge(tx *bolt.Tx, table, k, value []byte) error {
	if len(value) <= largeSize {
		return tx.Bucket(table).Put(k, value)
	}

	nested, err := tx.Bucket(tableLarge).CreateBucketIfNotExists(largeName(table, k))
	if err != nil {
		return err
	}
	if err := nested.Put(largeKey, value); err != nil {
		return err
	}

	return tx.Bucket(table).Put(k, largeMark)
}

// deleteValue deletes a key. If the value is large, it also deletes the nested table that holds it.
func deleteValue(tx *bolt.Tx, table, k []byte) error {
	if bytes.Equal(tx.Bucket(table).Get(k), largeMark) {
		if err := tx.Bucket(tableLarge).DeleteBucket(largeName(table, k)); err != nil {
			return err
		}
	}

	return tx.Bucket(table).Delete(k)
}

func largeName(table, k []byte) []byte {
	return bytes.Join([][]byte{table, k}, []byte(separator))
}
