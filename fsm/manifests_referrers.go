package fsm

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	"github.com/vmihailenco/msgpack/v5"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// referrer is the stored descriptor of a manifest, such as a signature, that names another manifest as its subject.
type referrer struct {
	MediaType    string
	Size         int64
	ArtifactType string
	// Annotations holds key-value pairs, sorted by key. A map would be encoded in a different order on each node.
	Annotations [][2]string
}

// addReferrer adds the manifest h to the referrers of its subject.
func (c *change) addReferrer(repo repoID, h hash, parsed oci.Parsed) {
	rec := referrer{MediaType: parsed.MediaType, Size: parsed.Size, ArtifactType: parsed.ArtifactType}
	for _, name := range slices.Sorted(maps.Keys(parsed.Annotations)) {
		rec.Annotations = append(rec.Annotations, [2]string{name, parsed.Annotations[name]})
	}

	subject := hashOf(parsed.Subject)
	c.putLargeRecord(tableReferrers, repo.key(string(subject), string(h)), &rec)
	c.put(tableKinds, artifactTypeKey(repo, subject, rec.ArtifactType, h), nil)
}

// artifactTypeKey returns the key of the referrer h in the index by artifact type. If h is empty, the result is the key
// prefix of all the subject's referrers with that type. The type is hashed because it can be an arbitrary string.
func artifactTypeKey(repo repoID, subject hash, artifactType string, h hash) []byte {
	sum := sha256.Sum256([]byte(artifactType))
	return repo.key(string(subject), string(sum[:]), string(h))
}

// dropReferrer removes the manifest h from the referrers of its subject, if it is listed there.
func (c *change) dropReferrer(repo repoID, subject, h hash) {
	k := repo.key(string(subject), string(h))
	record := c.get(tableReferrers, k)
	if record == nil {
		return
	}

	rec, err := readReferrer(record, true)
	c.noteError(err)

	c.del(tableReferrers, k)
	c.del(tableKinds, artifactTypeKey(repo, subject, rec.ArtifactType, h))

	if !hasPrefix(c.tx, tableReferrers, repo.key(string(subject))) {
		c.del(tableOrphaned, repo.key(string(subject)))
	}
}

// ReferrerQuery holds the options of State.Referrers. The zero value selects all referrers.
type ReferrerQuery struct {
	// ArtifactType, unless it is empty, selects only the referrers with this artifact type.
	ArtifactType string
	// SkipBuilds omits the referrers of the type oci.TypeBuildAttestation, at no cost however many there are. The results
	// are then in no particular order. It can't be combined with ArtifactType or After.
	SkipBuilds bool
	// After is the last digest of the previous page, or empty for the first page.
	After string
	// Brief omits the annotations of referrers whose records exceed 16 KiB. A manifest can have 150,000 annotations,
	// which take ten times as much memory once they are decoded.
	Brief bool
	// SkipFallback omits the referrers that only the index under the subject's fallback tag lists.
	SkipFallback bool
}

const briefSize = 16 << 10

// Referrers calls visit for each referrer of a subject in a repository, sorted by digest, until visit returns false. A
// manifest is a referrer if its subject field says so, or if it is listed in the index under the subject's fallback tag
// (sha256-…). Referrers returns a *DamagedManifestError if that index is damaged.
func (s *State) Referrers(
	name oci.Repo, subject digest.Digest, q ReferrerQuery, visit func(oci.Descriptor) bool,
) error {
	return s.applier.view(func(tx *bolt.Tx) error {
		fallback, err := listedReferrers(tx, name, subject, q)
		if err != nil {
			return err
		}

		repo := findRepo(tx, name)
		subjectHash := hashOf(subject)

		// Merge the stored referrers with those from the fallback tag. Both are sorted by digest.
		for h := range storedReferrers(tx, repo, subjectHash, q) {
			d := h.digest()
			if string(d) == q.After {
				continue
			}

			for len(fallback) > 0 && fallback[0].Digest < d {
				if !visit(fallback[0]) {
					return nil
				}
				fallback = fallback[1:]
			}

			record := valueOf(tx, tableReferrers, repo.key(string(subjectHash), string(h)))
			rec, err := readReferrer(record, q.Brief)
			if err != nil {
				return err
			}
			if !visit(rec.descriptor(d)) {
				return nil
			}
		}

		for _, descriptor := range fallback {
			if !visit(descriptor) {
				return nil
			}
		}

		return nil
	})
}

// storedReferrers iterates over the manifests that match q and name a subject themselves, starting with q.After.
func storedReferrers(tx *bolt.Tx, repo repoID, subject hash, q ReferrerQuery) iter.Seq[hash] {
	if q.SkipBuilds {
		return referrersWithoutBuilds(tx, repo, subject)
	}

	table := tableReferrers
	keyPrefix := repo.key(string(subject))
	if q.ArtifactType != "" {
		table = tableKinds
		keyPrefix = artifactTypeKey(repo, subject, q.ArtifactType, "")
	}

	start := bytes.Clone(keyPrefix)
	if q.After != "" {
		start = append(start, hashOf(digest.Digest(q.After))...)
	}

	return func(yield func(hash) bool) {
		cursor := tx.Bucket(table).Cursor()
		for k, _ := cursor.Seek(start); bytes.HasPrefix(k, keyPrefix); k, _ = cursor.Next() {
			if !yield(hash(k[len(keyPrefix):])) {
				return
			}
		}
	}
}

// referrersWithoutBuilds implements ReferrerQuery.SkipBuilds with the index by artifact type.
func referrersWithoutBuilds(tx *bolt.Tx, repo repoID, subject hash) iter.Seq[hash] {
	const pastLastHash = "\xff"

	keyPrefix := repo.key(string(subject))
	builds := artifactTypeKey(repo, subject, oci.TypeBuildAttestation, "")

	return func(yield func(hash) bool) {
		cursor := tx.Bucket(tableKinds).Cursor()
		for k, _ := cursor.Seek(keyPrefix); ; k, _ = cursor.Next() {
			if bytes.HasPrefix(k, builds) {
				k, _ = cursor.Seek(artifactTypeKey(repo, subject, oci.TypeBuildAttestation, pastLastHash))
			}
			if !bytes.HasPrefix(k, keyPrefix) || !yield(hash(k[len(builds):])) {
				return
			}
		}
	}
}

// readReferrer decodes a referrer record. If brief is true, it skips the annotations of a large record.
func readReferrer(record []byte, brief bool) (referrer, error) {
	var rec referrer
	if !brief || len(record) <= briefSize {
		err := decode(record, &rec)
		return rec, err
	}

	// The record is an array of its fields, so the decoder can stop before the annotations.
	decoder := msgpack.NewDecoder(bytes.NewReader(record))
	if _, err := decoder.DecodeArrayLen(); err != nil {
		return rec, err
	}

	err := decoder.DecodeMulti(&rec.MediaType, &rec.Size, &rec.ArtifactType)
	return rec, err
}

// listedReferrers returns the referrers that match q in the index under the subject's fallback tag, sorted by digest.
// Clients that don't use the referrers API maintain this index; see "Referrers Tag Schema" in the OCI distribution
// spec. Deleted manifests are omitted, and so are those that Referrers already finds through their own subject field.
func listedReferrers(tx *bolt.Tx, name oci.Repo, subject digest.Digest, q ReferrerQuery) ([]oci.Descriptor, error) {
	repo := findRepo(tx, name)
	subjectHash := hashOf(subject)

	_, indexHash := readTag(tx, repo, attachedTag(subjectHash, ""))
	if indexHash == "" || q.SkipFallback {
		return nil, nil
	}

	listed, err := indexEntries(tx, name, indexHash.digest())
	if err != nil {
		return nil, err
	}

	listed = slices.DeleteFunc(listed, func(d oci.Descriptor) bool {
		hasOtherType := q.ArtifactType != "" && d.ArtifactType != q.ArtifactType
		isSkipped := q.SkipBuilds && d.ArtifactType == oci.TypeBuildAttestation
		if hasOtherType || isSkipped || string(d.Digest) <= q.After {
			return true
		}

		h := hashOf(d.Digest)
		if !exists(tx, manifestItem(repo, h)) {
			return true
		}

		namesSubjectItself := tx.Bucket(tableReferrers).Get(repo.key(string(subjectHash), string(h))) != nil
		return namesSubjectItself
	})

	slices.SortStableFunc(listed, func(a, b oci.Descriptor) int { return cmp.Compare(a.Digest, b.Digest) })
	return slices.CompactFunc(listed, func(a, b oci.Descriptor) bool { return a.Digest == b.Digest }), nil
}

// indexEntries returns the descriptors in a stored OCI index, or nil if the manifest has another media type. Unlike
// ParseManifest, it keeps their annotations and artifact types.
func indexEntries(tx *bolt.Tx, name oci.Repo, d digest.Digest) ([]oci.Descriptor, error) {
	info, err := manifestInfo(tx, name, d)
	if err != nil {
		return nil, err
	}
	if info.MediaType != oci.TypeOCIIndex {
		return nil, nil
	}

	body, err := manifestBody(tx, name, d)
	if err != nil {
		return nil, err
	}

	var index struct {
		Manifests []oci.Descriptor `json:"manifests"`
	}
	if err := json.Unmarshal(body, &index); err != nil {
		return nil, &oci.ManifestError{Reason: err.Error()}
	}

	return index.Manifests, nil
}

func (r referrer) descriptor(d digest.Digest) oci.Descriptor {
	descriptor := oci.Descriptor{MediaType: r.MediaType, Digest: d, Size: r.Size, ArtifactType: r.ArtifactType}

	if len(r.Annotations) > 0 {
		descriptor.Annotations = make(map[string]string, len(r.Annotations))
		for _, pair := range r.Annotations {
			descriptor.Annotations[pair[0]] = pair[1]
		}
	}

	return descriptor
}

// staysWithSubject reports whether a manifest, such as a signature, must be kept because its subject hasn't been
// removed.
func (c *change) staysWithSubject(repo repoID, manifest manifestRecord) bool {
	if !isAttachment(manifest) {
		return false
	}

	if c.hasManifest(repo, manifest.Subject) {
		return true
	}

	// The subject may never have been here, because clients can store signatures in a separate repository.
	subjectWasRemoved := c.has(tableOrphaned, repo.key(string(manifest.Subject)))
	return !subjectWasRemoved
}

// maxRestingReferrers is how many referrers a subject may have for restsOnSubject. The removal of the subject has to
// give each of them a lease.
const maxRestingReferrers = 100

// restsOnSubject reports whether an attachment needs no lease until its subject is removed. Otherwise sweeps would
// renew the leases of the signatures of all kept images again and again. BuildKit's attestations keep their leases,
// because LeftoverAttestations finds them that way.
func (c *change) restsOnSubject(it item, manifest manifestRecord) bool {
	if storedLevel(c.tx) < levelUntagged || !isAttachment(manifest) || !c.hasManifest(it.repo, manifest.Subject) {
		return false
	}
	if c.has(tableKinds, artifactTypeKey(it.repo, manifest.Subject, oci.TypeBuildAttestation, hash(it.name))) {
		return false
	}

	siblings := 0
	for range referrersWithoutBuilds(c.tx, it.repo, manifest.Subject) {
		siblings++
		if siblings > maxRestingReferrers {
			return false
		}
	}
	return true
}

// leaseRestingReferrers gives leases to the attachments that have rested on a manifest that is gone.
func (c *change) leaseRestingReferrers(repo repoID, subject hash) {
	if storedLevel(c.tx) < levelUntagged {
		return
	}

	// The referrers are listed first, because a write invalidates bbolt's cursors.
	var resting []item
	for h := range referrersWithoutBuilds(c.tx, repo, subject) {
		if it := manifestItem(repo, h); leaseOf(c.tx, it) == nil && !isReferenced(c.tx, it) {
			resting = append(resting, it)
		}
	}

	for _, it := range resting {
		c.leaseAfterUse(it, uploadLease)
	}
}

// dropAttachments cleans up after the manifest h has been removed. It marks the manifest's referrers as orphaned, so
// that their leases are no longer renewed, and removes the tags that are named after its digest, such as sha256-….sig.
func (c *change) dropAttachments(repo repoID, h hash, mode sweepMode) {
	if hasPrefix(c.tx, tableReferrers, repo.key(string(h))) {
		c.put(tableOrphaned, repo.key(string(h)), nil)
		c.leaseRestingReferrers(repo, h)
	}

	for _, suffix := range attachmentSuffixes {
		tag := attachedTag(h, suffix)
		attachment := c.removeTag(repo, tag)
		if attachment == "" {
			continue
		}

		c.addTagEvent(repo, tag, "", attachment)
		c.dropHistory(repo, tag)
		if mode == sweepPurge {
			c.revoke(manifestItem(repo, attachment))
		}
	}
}

// attachmentSuffixes are the suffixes of the tags with which clients attach artifacts to an image, as in sha256-….sig.
// The tag without a suffix is the fallback tag of the referrers API.
var attachmentSuffixes = []string{"", ".sig", ".att", ".sbom"}

func attachedTag(h hash, suffix string) oci.Tag {
	return oci.Tag(strings.Replace(string(h.digest()), ":", "-", 1) + suffix)
}

// AttachedTags returns the tag names, such as sha256-….sig, under which clients may store an image's signatures and
// other attachments. The list is empty for a SHA-512 digest, which is too long for a tag.
func AttachedTags(d digest.Digest) []oci.Tag {
	var tags []oci.Tag
	for _, suffix := range attachmentSuffixes {
		name := attachedTag(hashOf(d), suffix)
		if tag, err := oci.ParseTag(string(name)); err == nil {
			tags = append(tags, tag)
		}
	}

	return tags
}

// SubjectOfTag returns the image to which a tag attaches a signature or another artifact. It returns false unless the
// tag is one of that image's AttachedTags. Other suffixes don't count, because imgpkg gives ordinary images the tag
// sha256-….imgpkg.
func SubjectOfTag(tag oci.Tag) (digest.Digest, bool) {
	subject, ok := DigestInTag(tag)
	if !ok || !slices.Contains(attachmentSuffixes, string(tag[len(subject):])) {
		return "", false
	}
	return subject, true
}

// DigestInTag returns the digest that a tag is named after, whatever suffix follows it. It returns false for all other
// tags. Commands depend on the result, so it must never change.
func DigestInTag(tag oci.Tag) (digest.Digest, bool) {
	name, _, _ := strings.Cut(string(tag), ".")
	d := digest.Digest(strings.Replace(name, "-", ":", 1))
	return d, hashOf(d) != noHash
}

// IsTagged reports whether a manifest is reachable from a tag, either directly or through an index. It returns false if
// the state can't be read.
func (s *State) IsTagged(name oci.Repo, d digest.Digest) bool {
	tagged, _ := s.query(func(tx *bolt.Tx) (bool, error) {
		manifest := manifestItem(findRepo(tx, name), hashOf(d))
		return exists(tx, manifest) && anyTagged(reasons(tx, name, manifest)), nil
	})

	return tagged
}

// NamesUntagged reports whether a tag such as sha256-….sig is named after an image that is in the trash or isn't
// reachable from any tag. Showing such a tag would reveal the digest of a deleted or replaced image. To be safe,
// NamesUntagged returns true for any tag that is named after a digest if the state can't be read.
func (s *State) NamesUntagged(name oci.Repo, tag oci.Tag) bool {
	if _, ok := DigestInTag(tag); !ok {
		return false
	}

	untagged, err := s.query(func(tx *bolt.Tx) (bool, error) { return namesUntagged(tx, name, tag), nil })
	return untagged || err != nil
}

func namesUntagged(tx *bolt.Tx, name oci.Repo, tag oci.Tag) bool {
	named, ok := DigestInTag(tag)
	if !ok {
		return false
	}

	repo := findRepo(tx, name)
	if manifest := manifestItem(repo, hashOf(named)); exists(tx, manifest) {
		return !anyTagged(reasons(tx, name, manifest))
	}
	return exists(tx, manifestItem(repo.trash(), hashOf(named)))
}

// ReferrersMention reports whether the record of any referrer contains one of the texts, such as the name of an
// annotation. It decodes nothing, so it is a cheap way to rule out that a kind of attachment exists. It fails only if
// the state can't be read.
func (s *State) ReferrersMention(texts ...string) (bool, error) {
	return s.query(func(tx *bolt.Tx) (bool, error) {
		cursor := tx.Bucket(tableReferrers).Cursor()
		for k, record := cursor.First(); k != nil; k, record = cursor.Next() {
			if bytes.Equal(record, largeMark) {
				record = valueOf(tx, tableReferrers, k)
			}

			isMentioned := func(text string) bool { return bytes.Contains(record, []byte(text)) }
			if slices.ContainsFunc(texts, isMentioned) {
				return true, nil
			}
		}
		return false, nil
	})
}
