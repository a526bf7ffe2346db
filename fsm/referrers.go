package fsm

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	"github.com/vmihailenco/msgpack/v5"
	bolt "go.etcd.io/bbolt"
)

// referrer is a manifest that names another one as its subject.
type referrer struct {
	MediaType    string
	Size         int64
	ArtifactType string
	Annotations  [][2]string // sorted: a map's order would differ between nodes
}

func (c *change) addReferrer(r repoID, h hash, p Parsed) {
	rec := referrer{MediaType: p.MediaType, Size: p.Size, ArtifactType: p.ArtifactType}
	for _, name := range slices.Sorted(maps.Keys(p.Annotations)) {
		rec.Annotations = append(rec.Annotations, [2]string{name, p.Annotations[name]})
	}
	subject := hashOf(p.Subject)
	c.putLargeRecord(bucketReferrers, r.key(string(subject), string(h)), &rec)
	c.put(bucketKinds, artifactTypeKey(r, subject, rec.ArtifactType, h), nil)
}

// artifactTypeKey is the key of a referrer in the index by artifact type, or its prefix for an empty hash. The type is
// hashed, since it may be any string.
func artifactTypeKey(r repoID, subject hash, artifactType string, h hash) []byte {
	sum := sha256.Sum256([]byte(artifactType))
	return r.key(string(subject), string(sum[:]), string(h))
}

func (c *change) dropReferrer(r repoID, subject, h hash) {
	k := r.key(string(subject), string(h))
	if v := c.get(bucketReferrers, k); v != nil {
		rec, err := readReferrer(v, true)
		c.noteError(err)
		c.del(bucketReferrers, k)
		c.del(bucketKinds, artifactTypeKey(r, subject, rec.ArtifactType, h))
		if !hasPrefix(c.tx, bucketReferrers, r.key(string(subject))) {
			c.del(bucketOrphaned, r.key(string(subject)))
		}
	}
}

// ReferrerQuery selects referrers.
type ReferrerQuery struct {
	ArtifactType string // all if it is empty
	After        string // the list begins after this digest
	// Brief leaves out the annotations of referrers with records larger than briefSize. A manifest can have 150,000
	// annotations, which take ten times their size in memory.
	Brief bool
}

const briefSize = 16 << 10

// Referrers calls visit for the subject's referrers in the repository, ordered by digest, until visit returns false. A
// manifest is a referrer if its subject field says so, or if the index under the subject's fallback tag lists it. It
// returns a *DamagedManifestError if that index is damaged.
func (s *State) Referrers(r Repo, subject digest.Digest, q ReferrerQuery, visit func(Descriptor) bool) error {
	artifactType, after := q.ArtifactType, q.After
	return s.view(func(tx *bolt.Tx) error {
		listed, err := listedReferrers(tx, r, subject, func(d Descriptor) bool {
			return string(d.Digest) > after && (artifactType == "" || d.ArtifactType == artifactType)
		})
		if err != nil {
			return err
		}
		repo, about := findRepo(tx, r), hashOf(subject)
		p, bucket, from := repo.key(string(about)), bucketReferrers, ""
		if artifactType != "" {
			p, bucket = artifactTypeKey(repo, about, artifactType, ""), bucketKinds
		}
		if after != "" {
			from = string(hashOf(digest.Digest(after)))
		}
		cur := tx.Bucket(bucket).Cursor()
		for k, _ := cur.Seek(append(bytes.Clone(p), from...)); k != nil && bytes.HasPrefix(k, p); k, _ = cur.Next() {
			h := hash(k[len(p):])
			d := h.digest()
			if string(d) == after {
				continue
			}
			for ; len(listed) > 0 && listed[0].Digest < d; listed = listed[1:] {
				if !visit(listed[0]) {
					return nil
				}
			}
			rec, err := readReferrer(valueOf(tx, bucketReferrers, repo.key(string(about), string(h))), q.Brief)
			if err != nil {
				return err
			}
			if !visit(rec.descriptor(d)) {
				return nil
			}
		}
		for _, d := range listed {
			if !visit(d) {
				return nil
			}
		}
		return nil
	})
}

func readReferrer(v []byte, brief bool) (rec referrer, err error) {
	if !brief || len(v) <= briefSize {
		return rec, decode(v, &rec)
	}
	dec := msgpack.NewDecoder(bytes.NewReader(v)) // encode writes a struct as an array
	if _, err := dec.DecodeArrayLen(); err != nil {
		return rec, err
	}
	return rec, dec.DecodeMulti(&rec.MediaType, &rec.Size, &rec.ArtifactType)
}

// listedReferrers reads the index under the subject's fallback tag, where clients that don't use the referrers API keep
// referrers (distribution spec, referrers tag schema). It returns the selected descriptors, ordered by digest. It
// leaves out deleted manifests, and those with this subject in their own field, which Referrers finds without the
// index.
func listedReferrers(tx *bolt.Tx, r Repo, subject digest.Digest, selected func(Descriptor) bool) ([]Descriptor, error) {
	repo, about := findRepo(tx, r), hashOf(subject)
	_, h := readTag(tx, repo, attachedTag(about, ""))
	if h == "" {
		return nil, nil
	}
	list := h.digest()
	info, err := manifestInfo(tx, r, list)
	if err != nil || info.MediaType != TypeOCIIndex {
		return nil, err
	}
	var index struct {
		Manifests []Descriptor `json:"manifests"`
	}
	body, err := manifestBody(tx, r, list)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(body, &index); err != nil {
		return nil, &ManifestError{Reason: err.Error()}
	}
	out := slices.DeleteFunc(index.Manifests, func(d Descriptor) bool {
		k := string(hashOf(d.Digest))
		return !selected(d) || tx.Bucket(bucketManifests).Get(repo.key(k)) == nil ||
			tx.Bucket(bucketReferrers).Get(repo.key(string(about), k)) != nil
	})
	slices.SortStableFunc(out, func(a, b Descriptor) int { return cmp.Compare(a.Digest, b.Digest) })
	return slices.CompactFunc(out, func(a, b Descriptor) bool { return a.Digest == b.Digest }), nil
}

func (r referrer) descriptor(d digest.Digest) Descriptor {
	out := Descriptor{MediaType: r.MediaType, Digest: d, Size: r.Size, ArtifactType: r.ArtifactType}
	if len(r.Annotations) > 0 {
		out.Annotations = make(map[string]string, len(r.Annotations))
		for _, a := range r.Annotations {
			out.Annotations[a[0]] = a[1]
		}
	}
	return out
}

// staysWithSubject reports whether a manifest such as a signature stays because its subject wasn't removed. The subject
// may never have been there: clients can keep signatures in another repository. If the manifest also lists the subject,
// it doesn't stay: each would keep the other for ever.
func (c *change) staysWithSubject(r repoID, rec manifestRecord) bool {
	return rec.Subject != "" && !slices.Contains(rec.Needs, rec.Subject) &&
		(c.hasManifest(r, rec.Subject) || !c.has(bucketOrphaned, r.key(string(rec.Subject))))
}

// dropAttachments allows sweeps to remove the referrers of a removed manifest when their leases end. It also removes
// the manifest's attachmentSuffixes.
func (c *change) dropAttachments(r repoID, h hash, mode sweepMode) {
	if hasPrefix(c.tx, bucketReferrers, r.key(string(h))) {
		c.put(bucketOrphaned, r.key(string(h)), nil)
	}
	for _, ending := range attachmentSuffixes {
		t := attachedTag(h, ending)
		attached := c.removeTag(r, t)
		if attached == "" {
			continue
		}
		c.addTagEvent(r, t, "", attached)
		c.dropHistory(r, t)
		if mode == sweepPurge {
			c.revoke(item{r, kindManifest, string(attached)})
		}
	}
}

// attachmentSuffixes are the endings of tags such as sha256-….sig, with which clients attach something to an image.
var attachmentSuffixes = []string{"", ".sig", ".att", ".sbom"}

func attachedTag(h hash, ending string) Tag {
	return Tag(strings.Replace(string(h.digest()), ":", "-", 1) + ending)
}

// AttachedTags returns the tags with which clients attach signatures and other referrers to an image.
func AttachedTags(d digest.Digest) (tags []Tag) {
	for _, ending := range attachmentSuffixes {
		if t, err := ParseTag(string(attachedTag(hashOf(d), ending))); err == nil { // a sha512 is too long for a tag
			tags = append(tags, t)
		}
	}
	return tags
}

// SubjectOfTag returns the digest in a tag such as sha256-….sig, and whether it has one.
func SubjectOfTag(t Tag) (digest.Digest, bool) {
	name, _, _ := strings.Cut(string(t), ".")
	d := digest.Digest(strings.Replace(name, "-", ":", 1))
	return d, hashOf(d) != noHash
}

// IsTagged reports whether a tag leads to a manifest of the repository, directly or through an index.
func (s *State) IsTagged(r Repo, d digest.Digest) bool {
	tagged, _ := query(s, func(tx *bolt.Tx) (bool, error) {
		i := item{findRepo(tx, r), kindManifest, string(hashOf(d))}
		hasTags := func(why Reason) bool { return len(why.Tags) > 0 }
		return exists(tx, i) && slices.ContainsFunc(reasons(tx, r, i), hasTags), nil
	})
	return tagged
}

// NamesUntagged reports whether a tag is named after an image of the repository that no tag leads to, as the tag of a
// signature is. Such a tag reveals the digest of a deleted or replaced image.
func (s *State) NamesUntagged(r Repo, t Tag) bool {
	d, ok := SubjectOfTag(t)
	if !ok {
		return false
	}
	untagged, err := query(s, func(tx *bolt.Tx) (bool, error) {
		i := item{findRepo(tx, r), kindManifest, string(hashOf(d))}
		if !exists(tx, i) {
			return exists(tx, item{i.repo.trash(), i.kind, i.name}), nil
		}
		return !slices.ContainsFunc(reasons(tx, r, i), func(why Reason) bool { return len(why.Tags) > 0 }), nil
	})
	return untagged || err != nil
}
