package fsm

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"strings"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"
)

// The layout of the file, as key → value. "repo" is a repoID, see repoID.key. ^ inverts a number, so that the newest
// entry sorts first. For the encoding of a lease, see leaseBytes.
var (
	bucketMeta       = []byte("meta")
	bucketNames      = []byte("names")      // name of a repository → repo
	bucketDeleted    = []byte("deleted")    // name of a deleted repository, ^time, repo → nothing
	bucketRepos      = []byte("repos")      // repo → repoRecord
	bucketManifests  = []byte("manifests")  // repo, digest → manifestRecord
	bucketBodies     = []byte("bodies")     // repo, digest → body
	bucketTags       = []byte("tags")       // repo, tag → sortKey, digest
	bucketMoves      = []byte("moves")      // repo, sortKey, tag → nothing
	bucketTagged     = []byte("tagged")     // repo, digest, tag → nothing
	bucketHistory    = []byte("history")    // repo, tag, 0, ^index → move
	bucketUnwanted   = []byte("unwanted")   // repo, tag that was deleted in a copy → its digest
	bucketPulls      = []byte("pulls")      // repo, digest of a manifest → time and hour of the last pull
	bucketBlobs      = []byte("blobs")      // digest → blobRecord
	bucketLinks      = []byte("links")      // repo, digest → lease, or nothing
	bucketNeeds      = []byte("needs")      // repo, digest, time and digest of a referencing manifest → nothing
	bucketReferrers  = []byte("referrers")  // repo, subject, digest → referrer
	bucketOrphaned   = []byte("orphaned")   // repo, subject that was removed and still has referrers → nothing
	bucketKinds      = []byte("kinds")      // repo, subject, hash of the artifact type, digest → nothing
	bucketLeases     = []byte("leases")     // item other than a link → lease
	bucketDue        = []byte("due")        // lease, item → nothing
	bucketPolicies   = []byte("policies")   // pattern → PolicyUse
	bucketNodes      = []byte("nodes")      // node → Node
	bucketSenders    = []byte("proposers")  // node → sender
	bucketAnswers    = []byte("answers")    // node, epoch+seq → answer
	bucketInvites    = []byte("invites")    // hash → Invite
	bucketSettings   = []byte("settings")   // key → value
	bucketPrincipals = []byte("principals") // name → Principal
	bucketGrants     = []byte("grants")     // subject, right, pattern → Grant
	bucketDocuments  = []byte("documents")  // kind, name → Document
	bucketEvents     = []byte("events")     // number → eventRecord
	bucketLarge      = []byte("large")      // bucket, key → bucket with a large value

	// repoBuckets are the buckets with the content of a repository. When a deleted one is removed, its leases stay
	// until they end.
	repoBuckets = [][]byte{
		bucketManifests, bucketBodies, bucketTags, bucketMoves, bucketTagged, bucketHistory, bucketPulls, bucketLinks,
		bucketNeeds, bucketReferrers, bucketOrphaned, bucketKinds, bucketUnwanted,
	}
	// sharedBuckets are all other buckets.
	sharedBuckets = [][]byte{
		bucketMeta, bucketNames, bucketDeleted, bucketRepos, bucketBlobs, bucketLeases, bucketDue, bucketPolicies,
		bucketNodes, bucketSenders, bucketAnswers, bucketInvites, bucketSettings, bucketPrincipals, bucketGrants,
		bucketDocuments, bucketEvents, bucketLarge,
	}

	keyApplied       = []byte("applied")
	keyTerm          = []byte("term")
	keyTime          = []byte("time")
	keyLatest        = []byte("latest")
	keyFormat        = []byte("format") // written by later versions only
	keyConfiguration = []byte("configuration")
	keyCounts        = []byte("counts")
	keyLastRepo      = []byte("lastRepo")
	keyLastBlob      = []byte("lastBlob") // the highest blobRecord.First
	keyLastEvent     = []byte("lastEvent")
	keyHour          = []byte("hour")
	keyCollection    = []byte("collection")
	keyHolds         = []byte("holds")
)

const separator = "\x00"

// key joins names. No name contains the separator, so keys sort like their parts.
func key(parts ...string) []byte { return []byte(strings.Join(parts, separator)) }

// prefix returns the common beginning of all keys below the parts.
func prefix(parts ...string) []byte { return []byte(strings.Join(parts, separator) + separator) }

func number(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

// read returns the record of a key, and whether there is one.
func read[T any](tx *bolt.Tx, bucket, k []byte) (rec T, found bool, err error) {
	v := valueOf(tx, bucket, k)
	if v != nil {
		err = decode(v, &rec)
	}
	return rec, v != nil, err
}

func readNumber(tx *bolt.Tx, k []byte) uint64 {
	if v := tx.Bucket(bucketMeta).Get(k); len(v) == 8 {
		return binary.BigEndian.Uint64(v)
	}
	return 0
}

func putNumber(tx *bolt.Tx, k []byte, n uint64) { _ = tx.Bucket(bucketMeta).Put(k, number(n)) }

// repoID is the number of a repository. Keys contain it instead of the name, so renaming or deleting a repository
// doesn't change them. The number is even. The next odd number is the repository's trash: deleted items are stored
// under it, where only queries for the trash find them.
type repoID uint32

const repoBytes = 4

func (r repoID) trash() repoID { return r | 1 }
func (r repoID) live() repoID  { return r &^ 1 }

// key returns the key of something in the repository. Without parts it is the prefix of all such keys.
func (r repoID) key(parts ...string) []byte {
	size := repoBytes
	for _, p := range parts {
		size += len(p)
	}
	k := binary.BigEndian.AppendUint32(make([]byte, 0, size), uint32(r))
	for _, p := range parts {
		k = append(k, p...)
	}
	return k
}

// hash is a digest in the file: a byte for the algorithm, and the digest's bytes.
type hash string

// algorithms are the digest algorithms that the registry accepts. A hash begins with the index of its algorithm here.
var algorithms = []digest.Algorithm{"", digest.SHA256, digest.SHA512}

// noHash is the hash of an invalid digest. Nothing is stored under it.
const noHash hash = "\x00"

// hashOf returns the hash of a digest.
func hashOf(d digest.Digest) hash {
	for i, a := range algorithms[1:] {
		text, ok := strings.CutPrefix(string(d), string(a)+":")
		if !ok || len(text) != 2*a.Size() {
			continue
		}
		out := make([]byte, 1+len(text)/2)
		out[0] = byte(i + 1)
		if _, err := hex.Decode(out[1:], []byte(text)); err == nil {
			return hash(out)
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

// digests converts hashes.
func digests(list []hash) []digest.Digest {
	out := make([]digest.Digest, 0, len(list))
	for _, h := range list {
		out = append(out, h.digest())
	}
	return out
}

// hasPrefix reports whether a bucket has a key with the prefix p.
func hasPrefix(tx *bolt.Tx, bucket, p []byte) bool {
	k, _ := tx.Bucket(bucket).Cursor().Seek(p)
	return k != nil && bytes.HasPrefix(k, p)
}

// recordsOf decodes the values of all keys with the prefix p.
func recordsOf[T any](tx *bolt.Tx, bucket, p []byte) (out []T, err error) {
	cur := tx.Bucket(bucket).Cursor()
	for k, v := cur.Seek(p); k != nil && bytes.HasPrefix(k, p); k, v = cur.Next() {
		var r T
		if err := decode(v, &r); err != nil {
			return nil, err
		}
		out = append(out, r)
	}
	return out, nil
}

// keysBelow returns at most n keys with the prefix p, without the prefix.
func keysBelow[T ~string](tx *bolt.Tx, bucket, p []byte, n int) []T {
	out, _ := page[T](tx, bucket, p, "", n)
	return out
}

// page returns at most n keys with the prefix p, without the prefix, and whether there are more. It begins after the
// key p+after.
func page[T ~string](tx *bolt.Tx, bucket, p []byte, after string, n int) ([]T, bool) {
	cur := tx.Bucket(bucket).Cursor()
	from := append(bytes.Clone(p), after...)
	k, _ := cur.Seek(from)
	if after != "" && bytes.Equal(k, from) {
		k, _ = cur.Next()
	}
	var out []T
	for ; k != nil && bytes.HasPrefix(k, p); k, _ = cur.Next() {
		if len(out) == n {
			return out, true
		}
		if out == nil {
			out = make([]T, 0, min(n, 128))
		}
		out = append(out, T(k[len(p):]))
	}
	return out, false
}
