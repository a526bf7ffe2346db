package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	bolt "go.etcd.io/bbolt"
)

// Check reads the whole state, and returns the first fault: a damaged record, or records that disagree. A manifest that
// doesn't match its digest is a *DamagedManifestError.
func (s *State) Check() error {
	return s.view(func(tx *bolt.Tx) error {
		w := &checker{tx: tx, repos: map[repoID]*repoRecord{}, links: map[hash]uint64{}}
		for _, step := range []func() error{
			w.names, w.largeValues, w.manifests, w.tags, w.blobs, w.leases, w.records, w.policies,
		} {
			if err := step(); err != nil {
				return err
			}
		}
		return nil
	})
}

// checker holds what Check has counted.
type checker struct {
	tx     *bolt.Tx
	counts Counts
	repos  map[repoID]*repoRecord
	links  map[hash]uint64
}

// each calls fn for each key of a bucket, split into the repository and the rest.
func (w *checker) each(bucket []byte, fn func(r repoID, k string, v []byte) error) error {
	return w.tx.Bucket(bucket).ForEach(func(k, v []byte) error {
		if err := fn(repoID(binary.BigEndian.Uint32(k)), string(k[repoBytes:]), v); err != nil {
			return fmt.Errorf("%s %x: %w", bucket, k, err)
		}
		return nil
	})
}

func (w *checker) size(bucket []byte) int { return w.tx.Bucket(bucket).Stats().KeyN }

// largeValues checks that bucketLarge has the values of all keys with largeMark, and no others.
func (w *checker) largeValues() error {
	marks := 0
	for _, bucket := range [][]byte{bucketManifests, bucketBodies, bucketReferrers} {
		err := w.tx.Bucket(bucket).ForEach(func(k, v []byte) error {
			if !bytes.Equal(v, largeMark) {
				return nil
			}
			marks++
			if len(valueOf(w.tx, bucket, k)) <= largeSize {
				return fmt.Errorf("%s %x: its value is missing", bucket, k)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	if n := w.size(bucketLarge); n != 2*marks { // each value's bucket has one key
		return fmt.Errorf("%d large values are stored, but %d are in use", n/2, marks)
	}
	return nil
}

func (w *checker) has(bucket, k []byte) bool { return w.tx.Bucket(bucket).Get(k) != nil }

// names checks that each repository either has a name or is in the list of deleted ones. It also begins a count for
// each repository. The other steps add to these counts, and checker.records compares them with the stored ones.
func (w *checker) names() error {
	return w.tx.Bucket(bucketRepos).ForEach(func(k, v []byte) error {
		r := repoID(binary.BigEndian.Uint32(k))
		var rec repoRecord
		if err := decode(v, &rec); err != nil {
			return err
		}
		rec.Manifests, rec.Tags, rec.Links, rec.Trash, rec.Bytes = 0, 0, 0, 0, 0
		w.repos[r] = &rec
		named, deleted := findRepo(w.tx, rec.Name) == r, w.has(bucketDeleted, deletedKey(&rec, r))
		if named == deleted || deleted != (rec.Deleted != 0) || r != r.live() {
			return fmt.Errorf("the repository %s must be either in use (%t) or in the list of deleted ones (%t)",
				rec.Name, named, deleted)
		}
		if !deleted {
			w.counts.Repositories++
		}
		return nil
	})
}

func (w *checker) repo(r repoID) *repoRecord {
	if w.repos[r.live()] == nil {
		w.repos[r.live()] = &repoRecord{Name: "missing"}
	}
	return w.repos[r.live()]
}

func (w *checker) manifests() error {
	needs, attached := map[string]bool{}, 0
	err := w.each(bucketManifests, func(r repoID, k string, _ []byte) error {
		rec, _, err := read[manifestRecord](w.tx, bucketManifests, r.key(k))
		if err != nil {
			return err
		}
		body := valueOf(w.tx, bucketBodies, r.key(k))
		if d := hash(k).digest(); d.Algorithm().FromBytes(body) != d {
			return &DamagedManifestError{Repo: w.repo(r).Name, Digest: d}
		}
		if int64(len(body)) != rec.Size {
			return fmt.Errorf("the manifest has %d bytes, but its record says %d", len(body), rec.Size)
		}
		for _, need := range rec.Needs {
			key := needKey(r, need, rec.Created, hash(k))
			if needs[string(key)] = true; !w.has(bucketNeeds, key) {
				return fmt.Errorf("the index of references lacks the one to %s", need.digest())
			}
		}
		parsed, err := ParseManifest(rec.MediaType, body)
		if err != nil {
			return err
		}
		parsed.Manifests, parsed.Others = nil, nil // an index may list attached manifests that were deleted
		if lacks := missingReferences(w.tx, r.live(), parsed, r != r.live()); len(lacks) > 0 && !rec.Partial {
			return fmt.Errorf("the repository lacks %v, which the manifest needs", lacks)
		}
		w.repo(r).Bytes += rec.Size
		if r != r.live() {
			w.repo(r).Trash++
			return nil
		}
		if rec.Subject != "" {
			attached++
			if !w.has(bucketReferrers, r.key(string(rec.Subject), k)) ||
				!w.has(bucketKinds, artifactTypeKey(r, rec.Subject, parsed.ArtifactType, hash(k))) {
				return errors.New("the index of referrers lacks this manifest")
			}
		}
		w.repo(r).Manifests++
		if w.repo(r).Deleted == 0 {
			w.counts.Manifests++
		}
		return nil
	})
	if err != nil {
		return err
	}
	if w.size(bucketReferrers) != attached || w.size(bucketKinds) != attached ||
		w.size(bucketBodies) != w.size(bucketManifests) || w.size(bucketNeeds) != len(needs) {
		return fmt.Errorf("the state's indexes don't match its manifests: %d referrers and %d referrers by type, "+
			"expected %d of each; %d bodies, expected %d; %d references, expected %d",
			w.size(bucketReferrers), w.size(bucketKinds), attached, w.size(bucketBodies), w.size(bucketManifests),
			w.size(bucketNeeds), len(needs))
	}
	return nil
}

func (w *checker) tags() error {
	live := 0
	err := w.each(bucketTags, func(r repoID, k string, v []byte) error {
		at, h := readTag(w.tx, r, Tag(k))
		if !w.has(bucketTagged, r.key(string(h), k)) {
			return fmt.Errorf("the index of tags by manifest lacks this tag of %s", h.digest())
		}
		if r != r.live() {
			w.repo(r).Trash++
			return nil
		}
		live++
		w.repo(r).Tags++
		if w.repo(r).Deleted == 0 {
			w.counts.Tags++
		}
		if !w.has(bucketManifests, r.key(string(h))) || !w.has(bucketMoves, r.key(string(at), k)) {
			return fmt.Errorf("the manifest %s is missing, or the index of tags by time lacks this tag", h.digest())
		}
		return nil
	})
	if err != nil {
		return err
	}
	if w.size(bucketTagged) != w.size(bucketTags) || w.size(bucketMoves) != live {
		return fmt.Errorf("the state's indexes don't match its tags: %d tags, %d by manifest; %d by time, expected %d",
			w.size(bucketTags), w.size(bucketTagged), w.size(bucketMoves), live)
	}
	seen := map[string]int{}
	return w.each(bucketHistory, func(r repoID, k string, v []byte) error {
		t := Tag(k[:len(k)-9])
		var m move
		if err := decode(v, &m); err != nil {
			return err
		}
		_, now := readTag(w.tx, r, t)
		_, deleted := readTag(w.tx, r.trash(), t)
		if seen[string(r.key(string(t)))]++; seen[string(r.key(string(t)))] == 1 && now != m.Digest {
			return fmt.Errorf("the tag points at %q, but the newest entry in its history is %q",
				now.digest(), m.Digest.digest())
		}
		if now == "" && deleted == "" {
			return errors.New("the tag has a history, but is neither in the repository nor in the trash")
		}
		return nil
	})
}

func (w *checker) blobs() error {
	err := w.each(bucketLinks, func(r repoID, k string, due []byte) error {
		w.links[hash(k)]++
		var rec blobRecord
		if err := decode(w.tx.Bucket(bucketBlobs).Get([]byte(k)), &rec); err != nil {
			return err
		}
		w.repo(r).Bytes += rec.Size
		if r == r.live() {
			w.repo(r).Links++
			return nil
		}
		w.repo(r).Trash++
		if !hasPrefix(w.tx, bucketNeeds, r.key(k)) && len(due) == 0 {
			return errors.New("the blob is in the trash, but no deleted manifest and no backup needs it")
		}
		return nil
	})
	if err != nil {
		return err
	}
	return w.tx.Bucket(bucketBlobs).ForEach(func(k, v []byte) error {
		var rec blobRecord
		if err := decode(v, &rec); err != nil {
			return err
		}
		w.counts.Blobs++
		w.counts.Bytes += rec.Size
		if rec.Links == 0 || rec.Links != w.links[hash(k)] {
			return fmt.Errorf("the record of the blob %x says %d links, expected %d", k, rec.Links, w.links[hash(k)])
		}
		return nil
	})
}

// leases checks that each item has a reference or a lease.
func (w *checker) leases() error {
	leases := 0
	queued := func(i item, due []byte) error {
		if leases++; !w.has(bucketDue, append(bytes.Clone(due), i.key()...)) {
			return fmt.Errorf("the lease of %+v is not in the queue", i)
		}
		return nil
	}
	err := w.tx.Bucket(bucketLeases).ForEach(func(k, due []byte) error { return queued(parseItem(k), due) })
	if err != nil {
		return err
	}
	err = w.each(bucketLinks, func(r repoID, k string, due []byte) error {
		if len(due) == 0 {
			return nil
		}
		return queued(item{r, kindLink, k}, due)
	})
	if err != nil {
		return err
	}
	if leases != w.size(bucketDue) {
		return fmt.Errorf("there are %d leases, but %d in the queue", leases, w.size(bucketDue))
	}
	for kind, bucket := range map[byte][]byte{kindLink: bucketLinks, kindManifest: bucketManifests, kindTag: bucketTags} {
		err := w.each(bucket, func(r repoID, k string, _ []byte) error {
			i := item{r, kind, k}
			if leaseOf(w.tx, i) != nil || r == r.live() && (kind == kindTag || isReferenced(w.tx, i)) ||
				r != r.live() && kind == kindLink {
				return nil
			}
			return errors.New("nothing refers to it, and it has no lease that could end, so it would stay for ever")
		})
		if err != nil {
			return err
		}
	}
	for r, rec := range w.repos {
		if rec.Deleted != 0 && leaseOf(w.tx, item{r.trash(), kindRepo, ""}) == nil {
			return fmt.Errorf("the deleted repository %s has no lease", rec.Name)
		}
	}
	return nil
}

func (w *checker) records() error {
	if len(w.links) != int(w.counts.Blobs) {
		return fmt.Errorf("the repositories link to %d blobs, but there are %d", len(w.links), w.counts.Blobs)
	}
	kept, _, err := read[Counts](w.tx, bucketMeta, keyCounts)
	if err != nil {
		return err
	}
	if kept != w.counts {
		return fmt.Errorf("the state counts %+v, expected %+v", kept, w.counts)
	}
	for r, want := range w.repos {
		if rec, err := repoOf(w.tx, r); err != nil || rec != *want || rec.isEmpty() {
			return fmt.Errorf("the record of a repository is %+v, expected %+v (error: %v)", rec, *want, err)
		}
	}
	return nil
}

func (w *checker) policies() error {
	return w.tx.Bucket(bucketPolicies).ForEach(func(k, v []byte) error {
		var p PolicyUse
		if err := decode(v, &p); err != nil {
			return err
		}
		var sum int64
		for _, rec := range w.repos {
			for _, pattern := range patternsOf(rec.Name) {
				if pattern == string(k) {
					sum += rec.used()
				}
			}
		}
		if sum != p.Used {
			return fmt.Errorf("the policy %s counts %d bytes, expected %d", k, p.Used, sum)
		}
		return nil
	})
}
