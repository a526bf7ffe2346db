package fsm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// Check verifies the consistency of the whole state. It returns an error for the first record that is damaged or that
// contradicts other records. If a manifest doesn't match its digest, the error wraps a *DamagedManifestError.
func (s *State) Check() error {
	return s.CheckContext(context.Background(), func(_, _ int64) {})
}

// CheckContext is like Check, but returns the context's error once ctx is canceled. It regularly tells progress how
// many of its steps are done. Its memory use depends on the number of repositories, not on their contents.
func (s *State) CheckContext(ctx context.Context, progress func(done, total int64)) error {
	return s.applier.view(func(tx *bolt.Tx) error {
		c := &checker{tx: tx, repos: map[repoID]*repoRecord{}, seed: maphash.MakeSeed()}

		steps := []func() error{
			func() error { return checkChecksum(ctx, s.applier.cfg.Path, tx) },
			c.names,
			c.largeValues,
			c.manifests,
			c.tags,
			c.histories,
			c.blobLinks,
			c.blobs,
			c.linkCounts,
			c.leases,
			c.untagged,
			c.leaks,
			c.records,
			c.policies,
			c.objects,
		}
		if s.applier.cfg.IgnoreChecksum {
			steps = steps[1:]
		}

		for i, step := range steps {
			c.report = func() error {
				progress(int64(i), int64(len(steps)))
				return ctx.Err()
			}
			if err := c.report(); err != nil {
				return err
			}

			if err := step(); err != nil {
				return err
			}
		}

		return nil
	})
}

// checker runs the steps of Check. The early steps count the items that they find, and the last steps compare these
// counts with the stored ones.
type checker struct {
	tx     *bolt.Tx
	counts Counts
	repos  map[repoID]*repoRecord

	// report shows the progress, and returns an error if the check was canceled.
	report  func() error
	visited int

	// linkBalance takes the place of a counter for each blob. Each link adds its blob's random weight to the balance of
	// the blob's group, and each blob record subtracts that weight for each link that it claims. One wrong count always
	// leaves a balance other than zero, and several cancel each other out only with negligible probability.
	linkBalance [256]uint64
	seed        maphash.Seed
}

// checkReportInterval is the number of keys that a check visits between two reports of its progress.
const checkReportInterval = 1024

// linkGroup returns the index of a blob in checker.linkBalance.
func linkGroup(h hash) int { return int(h[len(h)-1]) }

// weight returns a blob's weight in checker.linkBalance. It is odd, so that no multiple of it overflows to zero.
func (c *checker) weight(h hash) uint64 { return maphash.String(c.seed, string(h)) | 1 }

// each calls fn for each entry of a table whose keys start with a repository ID. It passes the ID and the rest of the
// key separately, and adds the table and the key to any error. In a half-removed repository, it visits only the links,
// which still count toward their blobs.
func (c *checker) each(table []byte, fn func(repo repoID, k string, v []byte) error) error {
	return c.tx.Bucket(table).ForEach(func(k, v []byte) error {
		c.visited++
		if c.visited%checkReportInterval == 0 {
			if err := c.report(); err != nil {
				return err
			}
		}

		if c.isHalfRemoved(leadingRepo(k)) && !bytes.Equal(table, tableLinks) {
			return nil
		}

		if err := fn(leadingRepo(k), string(k[repoBytes:]), v); err != nil {
			return fmt.Errorf("table %s, key %x: %w", table, k, err)
		}
		return nil
	})
}

func (c *checker) keyCount(table []byte) int { return c.tx.Bucket(table).Stats().KeyN }

// isHalfRemoved reports whether sweeps have begun to remove a deleted repository. They empty one table after the
// other, so its remaining records don't agree with each other.
func (c *checker) isHalfRemoved(repo repoID) bool {
	rec := c.repos[repo.live()]
	return rec != nil && rec.Purging
}

// checkedKeyCount counts the keys in one of the repoTables, except those of half-removed repositories.
func (c *checker) checkedKeyCount(table []byte) int {
	count := c.keyCount(table)
	cursor := c.tx.Bucket(table).Cursor()

	for repo := range c.repos {
		if !c.isHalfRemoved(repo) {
			continue
		}
		for k, _ := cursor.Seek(repo.key()); k != nil && leadingRepo(k).live() == repo; k, _ = cursor.Next() {
			count--
		}
	}

	return count
}

// largeValues checks that tableLarge has a value for each placeholder, and no other values.
func (c *checker) largeValues() error {
	placeholders := 0
	for _, table := range [][]byte{tableManifests, tableBodies, tableReferrers, tableDescriptions, tableDocuments} {
		err := c.tx.Bucket(table).ForEach(func(k, v []byte) error {
			if !bytes.Equal(v, largeMark) {
				return nil
			}

			placeholders++
			if len(valueOf(c.tx, table, k)) <= largeSize {
				return fmt.Errorf("table %s, key %x: the large value that the key points at is missing", table, k)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}

	// Each large value counts as two keys: its nested table, and the one key in that table.
	if keys := c.keyCount(tableLarge); keys != 2*placeholders {
		return fmt.Errorf("%d large values are stored, but %d are in use", keys/2, placeholders)
	}

	return nil
}

func (c *checker) has(table, k []byte) bool { return c.tx.Bucket(table).Get(k) != nil }

// names checks that each repository is listed either under its name or as deleted. It also makes a copy of each
// repository's record with all counts at zero, so that the later steps can recount its items.
func (c *checker) names() error {
	var metadata map[repoID]int64
	if storedLevel(c.tx) >= levelAccounting {
		metadata = metadataSizes(c.tx)
	}

	return c.tx.Bucket(tableRepos).ForEach(func(k, v []byte) error {
		repo := leadingRepo(k)

		var rec repoRecord
		if err := decode(v, &rec); err != nil {
			return err
		}

		// The counts of a half-removed repository are only reset when the last of its records is gone.
		if !rec.Purging {
			rec.Manifests = 0
			rec.Tags = 0
			rec.Links = 0
			rec.Trash = 0
			rec.Bytes = metadata[repo]
		}
		c.repos[repo] = &rec

		listedByName := findRepo(c.tx, rec.Name) == repo
		listedAsDeleted := c.has(tableDeleted, deletedKey(&rec, repo))
		isDeleted := rec.Deleted != 0
		if listedByName == listedAsDeleted || listedAsDeleted != isDeleted || repo.isTrash() {
			return fmt.Errorf("the repository %s is indexed incorrectly (listed as existing: %t, listed as deleted: %t)",
				rec.Name, listedByName, listedAsDeleted)
		}

		if !isDeleted {
			c.counts.Repositories++
		}
		return nil
	})
}

// repo returns the record in which a repository's items are counted. If the repository has no stored record, repo adds
// a placeholder, which checker.records later reports as an error.
func (c *checker) repo(id repoID) *repoRecord {
	if c.repos[id.live()] == nil {
		c.repos[id.live()] = &repoRecord{Name: "missing"}
	}

	return c.repos[id.live()]
}

// manifests checks and counts all manifests, and checks that the tables that index them have no surplus entries.
func (c *checker) manifests() error {
	references := 0
	referrers := 0

	err := c.each(tableManifests, func(repo repoID, k string, _ []byte) error {
		manifest, _, err := read[manifestRecord](c.tx, tableManifests, repo.key(k))
		if err != nil {
			return err
		}
		if err := c.manifest(repo, hash(k), manifest); err != nil {
			return err
		}

		// A manifest may refer to the same digest twice, which takes only one key in the index.
		slices.Sort(manifest.Needs)
		references += len(slices.Compact(manifest.Needs))

		rec := c.repo(repo)
		rec.Bytes += manifest.Size
		if repo.isTrash() {
			rec.Trash++
			return nil
		}

		rec.Manifests++
		if rec.Deleted == 0 {
			c.counts.Manifests++
		}
		if manifest.Subject != "" {
			referrers++
		}
		return nil
	})
	if err != nil {
		return err
	}

	bySubject := c.checkedKeyCount(tableReferrers)
	byType := c.checkedKeyCount(tableKinds)
	bodies := c.checkedKeyCount(tableBodies)
	manifests := c.checkedKeyCount(tableManifests)
	indexedReferences := c.checkedKeyCount(tableNeeds)

	if bySubject != referrers || byType != referrers || bodies != manifests || indexedReferences != references {
		return fmt.Errorf("the state's indexes don't match its manifests: %d referrers and %d referrers by type, "+
			"expected %d of each; %d bodies, expected %d; %d references, expected %d",
			bySubject, byType, referrers, bodies, manifests, indexedReferences, references)
	}

	return nil
}

// manifest checks one manifest's body, its index entries and the presence of its blobs.
func (c *checker) manifest(repo repoID, h hash, manifest manifestRecord) error {
	body := valueOf(c.tx, tableBodies, repo.key(string(h)))
	if !oci.MatchesDigest(body, h.digest()) {
		return &DamagedManifestError{Repo: c.repo(repo).Name, Digest: h.digest()}
	}
	if int64(len(body)) != manifest.Size {
		return fmt.Errorf("the manifest has %d bytes, but its record says %d", len(body), manifest.Size)
	}

	for _, referenced := range manifest.Needs {
		k := needKey(repo, referenced, manifest.Created, h)
		if !c.has(tableNeeds, k) {
			return fmt.Errorf("the index of references lacks this manifest's reference to %s", referenced.digest())
		}
	}

	parsed, err := oci.ParseManifest(manifest.MediaType, body)
	if err != nil {
		return err
	}

	// Only blobs must be present, because an index may list attachments that have since been deleted.
	missing := missingReferences(c.tx, repo.live(), oci.Parsed{Blobs: parsed.Blobs}, repo.isTrash())
	if len(missing) > 0 && !manifest.Partial {
		return fmt.Errorf("the repository lacks %v, which the manifest needs", missing)
	}

	if manifest.Subject == "" || repo.isTrash() {
		return nil
	}

	indexedBySubject := c.has(tableReferrers, repo.key(string(manifest.Subject), string(h)))
	indexedByType := c.has(tableKinds, artifactTypeKey(repo, manifest.Subject, parsed.ArtifactType, h))
	if !indexedBySubject || !indexedByType {
		return errors.New("the index of referrers lacks this manifest")
	}

	return nil
}

// tags counts all tags, and checks them against their manifests and indexes.
func (c *checker) tags() error {
	liveTags := 0

	err := c.each(tableTags, func(repo repoID, tag string, _ []byte) error {
		position, h := readTag(c.tx, repo, oci.Tag(tag))
		if !c.has(tableTagged, repo.key(string(h), tag)) {
			return fmt.Errorf("the index of tags by manifest lacks this tag of %s", h.digest())
		}

		rec := c.repo(repo)
		if repo.isTrash() {
			rec.Trash++
			return nil
		}

		liveTags++
		rec.Tags++
		if rec.Deleted == 0 {
			c.counts.Tags++
		}

		if !exists(c.tx, manifestItem(repo, h)) || !c.has(tableMoves, repo.key(string(position), tag)) {
			return fmt.Errorf("the manifest %s is missing, or the index of tags by time lacks this tag", h.digest())
		}
		return nil
	})
	if err != nil {
		return err
	}

	allTags := c.checkedKeyCount(tableTags)
	byManifest := c.checkedKeyCount(tableTagged)
	byTime := c.checkedKeyCount(tableMoves)

	if byManifest != allTags || byTime != liveTags {
		return fmt.Errorf("the state's indexes don't match its tags: %d tags, %d by manifest; %d by time, expected %d",
			allTags, byManifest, byTime, liveTags)
	}

	return nil
}

// histories checks that each history belongs to an existing or deleted tag, and that its newest entry matches the tag.
func (c *checker) histories() error {
	// The entries of one tag are adjacent, and the newest comes first.
	previousTag := ""

	return c.each(tableHistory, func(repo repoID, k string, v []byte) error {
		// The tag is followed by a separator and a log index of eight bytes.
		tag := oci.Tag(k[:len(k)-len(separator)-8])

		var entry move
		if err := decode(v, &entry); err != nil {
			return err
		}

		tagKey := string(repo.key(string(tag)))
		isNewest := tagKey != previousTag
		previousTag = tagKey

		_, current := readTag(c.tx, repo, tag)
		if isNewest && current != entry.Digest {
			return fmt.Errorf("the tag points at %q, but the newest entry in its history is %q",
				current.digest(), entry.Digest.digest())
		}

		_, trashed := readTag(c.tx, repo.trash(), tag)
		if current == "" && trashed == "" {
			return errors.New("the tag has a history, but is neither in the repository nor in the trash")
		}
		return nil
	})
}

// blobLinks counts the blobs in each repository, and checks that each blob in a trash has a reference or a lease.
func (c *checker) blobLinks() error {
	return c.each(tableLinks, func(repo repoID, k string, lease []byte) error {
		var blob blobRecord
		if err := decode(c.tx.Bucket(tableBlobs).Get([]byte(k)), &blob); err != nil {
			return err
		}

		c.linkBalance[linkGroup(hash(k))] += c.weight(hash(k))
		if c.isHalfRemoved(repo) {
			return nil
		}

		rec := c.repo(repo)
		rec.Bytes += blob.Size
		if !repo.isTrash() {
			rec.Links++
			return nil
		}

		rec.Trash++
		if !hasParent(c.tx, repo, hash(k)) && len(lease) == 0 {
			return errors.New("the blob is in the trash, but no deleted manifest and no backup needs it")
		}
		return nil
	})
}

// blobs counts all blobs, and the links that their records claim.
func (c *checker) blobs() error {
	return c.tx.Bucket(tableBlobs).ForEach(func(k, v []byte) error {
		var blob blobRecord
		if err := decode(v, &blob); err != nil {
			return err
		}

		c.counts.Blobs++
		c.counts.Bytes += blob.Size

		if blob.Links == 0 {
			return fmt.Errorf("the record of the blob %x says 0 links, expected at least 1", k)
		}

		c.linkBalance[linkGroup(hash(k))] -= blob.Links * c.weight(hash(k))
		return nil
	})
}

// linkCounts checks that each blob's record has the right number of links. If a group of blobs is out of balance, it
// counts the links of that group to name the blob.
func (c *checker) linkCounts() error {
	group := slices.IndexFunc(c.linkBalance[:], func(balance uint64) bool { return balance != 0 })
	if group < 0 {
		return nil
	}

	links := map[hash]uint64{}
	err := c.each(tableLinks, func(_ repoID, k string, _ []byte) error {
		if linkGroup(hash(k)) == group {
			links[hash(k)]++
		}
		return nil
	})
	if err != nil {
		return err
	}

	return c.tx.Bucket(tableBlobs).ForEach(func(k, v []byte) error {
		if linkGroup(hash(k)) != group {
			return nil
		}

		var blob blobRecord
		if err := decode(v, &blob); err != nil {
			return err
		}

		if expected := links[hash(k)]; blob.Links != expected {
			return fmt.Errorf("the record of the blob %x says %d links, expected %d", k, blob.Links, expected)
		}
		return nil
	})
}

// leases checks that the expiry queue in tableDue has exactly one entry for each lease.
func (c *checker) leases() error {
	leases := 0
	checkQueued := func(it item, lease []byte) error {
		leases++
		if !c.has(tableDue, it.dueKey(lease)) {
			return fmt.Errorf("the lease of %+v is missing from the expiry queue", it)
		}
		return nil
	}

	err := c.tx.Bucket(tableLeases).ForEach(func(k, lease []byte) error {
		return checkQueued(parseItem(k), lease)
	})
	if err != nil {
		return err
	}

	err = c.each(tableLinks, func(repo repoID, k string, lease []byte) error {
		if len(lease) == 0 {
			return nil
		}
		return checkQueued(linkItem(repo, hash(k)), lease)
	})
	if err != nil {
		return err
	}

	if queued := c.keyCount(tableDue); queued != leases {
		return fmt.Errorf("there are %d leases, but the expiry queue has %d entries", leases, queued)
	}

	return nil
}

// untagged checks the records of untagged images against their manifests and indexes.
func (c *checker) untagged() error {
	dormant := 0

	err := c.each(tableUntagged, func(repo repoID, k string, v []byte) error {
		var rec untaggedRecord
		if err := decode(v, &rec); err != nil {
			return err
		}

		it := manifestItem(repo, hash(k))
		if !exists(c.tx, it) || !c.has(tableUntaggedOrder, rec.orderKey(it)) {
			return errors.New("the untagged image is missing, or the index of untagged images lacks it")
		}

		if rec.IsDormant {
			dormant++
		}
		isListed := rec.IsDormant && c.has(tableDormant, rec.dormantKey(it))
		if (rec.IsDormant || isDormant(c.tx, it)) && !isListed {
			return errors.New("the index of dormant images lacks this image, so it would never be removed")
		}
		return nil
	})
	if err != nil {
		return err
	}

	records := c.checkedKeyCount(tableUntagged)
	byTime := c.checkedKeyCount(tableUntaggedOrder)
	listedAsDormant := c.checkedKeyCount(tableDormant)

	if byTime != records || listedAsDormant != dormant {
		return fmt.Errorf("the state's indexes don't match its untagged images: %d by time, expected %d; %d dormant, "+
			"expected %d", byTime, records, listedAsDormant, dormant)
	}

	return nil
}

// leaks checks that each item has a reference or a lease, is dormant, or rests on its subject. Garbage collection would
// never find any other item.
func (c *checker) leaks() error {
	tables := map[byte][]byte{kindLink: tableLinks, kindManifest: tableManifests, kindTag: tableTags}

	for kind, table := range tables {
		err := c.each(table, func(repo repoID, k string, _ []byte) error {
			it := item{repo: repo, kind: kind, name: k}
			if leaseOf(c.tx, it) == nil && c.needsLease(it) {
				return errors.New("the item has neither a reference nor a lease, so it would never be removed")
			}
			return nil
		})
		if err != nil {
			return err
		}
	}

	for repo, rec := range c.repos {
		if rec.Deleted != 0 && leaseOf(c.tx, deletedRepoItem(repo)) == nil {
			return fmt.Errorf("the deleted repository %s has no lease", rec.Name)
		}
	}

	return nil
}

func (c *checker) needsLease(it item) bool {
	if c.isHalfRemoved(it.repo) {
		return false // The repository's own lease covers the item.
	}
	if it.repo.isTrash() {
		// The blobLinks step has already checked the blobs in the trash.
		return it.kind != kindLink
	}

	return it.kind != kindTag && !isReferenced(c.tx, it) && !isDormant(c.tx, it) && !c.hasSubject(it)
}

// hasSubject reports whether an item is an attachment that gets a lease when its subject is removed.
func (c *checker) hasSubject(it item) bool {
	if it.kind != kindManifest || storedLevel(c.tx) < levelUntagged {
		return false
	}

	// The manifests step has already reported a damaged record.
	manifest, _, _ := read[manifestRecord](c.tx, tableManifests, it.repo.key(it.name))
	isStoredIn := func(location repoID) bool { return exists(c.tx, manifestItem(location, manifest.Subject)) }
	return isAttachment(manifest) && (isStoredIn(it.repo) || isStoredIn(it.repo.trash()))
}

// records compares the stored counts of the registry and of each repository with what the earlier steps have counted.
func (c *checker) records() error {
	stored, _, err := read[Counts](c.tx, tableMeta, keyCounts)
	if err != nil {
		return err
	}
	if stored != c.counts {
		return fmt.Errorf("the registry's stored totals are %+v, expected %+v", stored, c.counts)
	}

	for repo, want := range c.repos {
		rec, err := repoOf(c.tx, repo)
		if err != nil {
			return fmt.Errorf("the record of a repository is unreadable: %w", err)
		}
		if rec != *want || rec.isEmpty() {
			return fmt.Errorf("the record of a repository is %+v, expected %+v", rec, *want)
		}
	}

	return nil
}

// policies checks that the quota usage stored with each policy is the total of the repositories that the policy
// matches.
func (c *checker) policies() error {
	return c.tx.Bucket(tablePolicies).ForEach(func(pattern, v []byte) error {
		policy, err := decodePolicy(v)
		if err != nil {
			return err
		}

		var used, mirrored int64
		for _, rec := range c.repos {
			if !policy.Matches(rec.Name) {
				continue
			}

			used += rec.used()
			if hasSeparateMirrorQuotas(c.tx) && hasUpstream(c.tx, rec.Upstream) {
				mirrored += rec.used()
			}
		}

		if recorded := mirroredUsage(c.tx, policy.Key()); recorded != mirrored {
			return fmt.Errorf("the policy %s records %d mirrored bytes, expected %d", pattern, recorded, mirrored)
		}
		if used != policy.Used {
			return fmt.Errorf("the policy %s records a usage of %d bytes, expected %d", pattern, policy.Used, used)
		}
		return nil
	})
}
