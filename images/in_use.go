package images

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// InUseList lists the images that run in one cluster or on one host, and protects them from retention and garbage
// collection. It is stored as an fsm.KindInUse document. A list never expires, so its images stay safe if the reports
// stop. It does end when its owner's account is removed.
type InUseList struct {
	Name       string    `json:"-"`
	Generation uint64    `json:"-"` // the version of the stored document
	Reported   time.Time `json:"reported"`
	// Owner is the account that the list belongs to. If AdminOnly is set instead, the list belongs to the administrators
	// together. Version 0.1.0 stored neither; the account with the same name adopts such a list by reporting again.
	Owner     string `json:"owner,omitempty"`
	AdminOnly bool   `json:"admin_only,omitempty"`
	// Tags and Digests hold the reported images of each repository. They may include images that don't exist here.
	Tags    map[oci.Repo][]oci.Tag       `json:"tags,omitempty"`
	Digests map[oci.Repo][]digest.Digest `json:"digests,omitempty"`
}

// Add adds the tag and the digest of ref to the list, unless they are empty.
func (l *InUseList) Add(ref Reference) {
	if l.Tags == nil {
		l.Tags = make(map[oci.Repo][]oci.Tag)
		l.Digests = make(map[oci.Repo][]digest.Digest)
	}

	if ref.Tag != "" {
		l.Tags[ref.Repo] = append(l.Tags[ref.Repo], ref.Tag)
	}
	if ref.Digest != "" {
		l.Digests[ref.Repo] = append(l.Digests[ref.Repo], ref.Digest)
	}
}

// Len returns the number of listed tags and digests.
func (l InUseList) Len() int {
	count := 0
	for _, tags := range l.Tags {
		count += len(tags)
	}
	for _, digests := range l.Digests {
		count += len(digests)
	}
	return count
}

// Names reports whether the list has any tag or digest of a repository.
func (l InUseList) Names(repo oci.Repo) bool { return len(l.Tags[repo])+len(l.Digests[repo]) > 0 }

// References returns all listed tags followed by all listed digests. Both groups are sorted by repository.
func (l InUseList) References() []Reference {
	var refs []Reference

	for _, repo := range slices.Sorted(maps.Keys(l.Tags)) {
		for _, tag := range l.Tags[repo] {
			refs = append(refs, Reference{Repo: repo, Tag: tag})
		}
	}

	for _, repo := range slices.Sorted(maps.Keys(l.Digests)) {
		for _, d := range l.Digests[repo] {
			refs = append(refs, Reference{Repo: repo, Digest: d})
		}
	}
	return refs
}

// InUseLists returns all lists of images in use, sorted by name, except those whose owners have been removed. It fails
// if a list can't be read or decoded. The lists' maps are shared, and must not be modified.
func InUseLists(state *fsm.State) ([]InUseList, error) {
	lists, _, err := readInUse(state)
	return lists, err
}

// readInUse returns the lists that are in effect. It also returns the documents that are left over from removed
// accounts, in the order in which they can be deleted.
func readInUse(state *fsm.State) (lists []InUseList, orphans []fsm.Document, err error) {
	stored, err := state.DecodeDocuments(fsm.KindInUse, decodeInUse)
	if err != nil {
		return nil, nil, err
	}

	for _, list := range stored {
		removal, _, err := state.Document(fsm.KindRemoved, list.Owner)
		if err != nil {
			return nil, nil, err
		}

		// Comparing log indexes keeps a new account with the same name from reviving the list.
		if list.Owner == "" || removal.Generation <= list.Generation {
			lists = append(lists, list)
			continue
		}

		orphans = append(orphans, fsm.Document{Kind: fsm.KindInUse, Name: list.Name, Generation: list.Generation})

		// The tombstone of a namespace's robot exists only for its list. An owner could otherwise pile them up.
		if len(removal.Body) == 0 {
			orphans = append(orphans, removal)
		}
	}
	return lists, orphans, nil
}

func decodeInUse(document fsm.Document) (InUseList, error) {
	list := InUseList{Name: document.Name, Generation: document.Generation}
	if err := json.Unmarshal(document.Body, &list); err != nil {
		return InUseList{}, fmt.Errorf("read the images in use in %s: %w", document.Name, err)
	}
	return list, nil
}

// inUseRenewal renews the leases of all digests that are in use during one sweep, so that garbage collection keeps them
// even without a tag. Their parent indexes are renewed too, because signatures are attached to the index.
type inUseRenewal struct {
	*Leases
	renewed uint64 // the generation of the newest list that has been dealt with

	unconfirmed []fsm.Use           // the leases for which confirm has last failed
	skipped     []pattern.Namespace // the top-level namespaces that the rest of the sweep must leave alone
}

// renewNew renews the leases for the lists that were reported since its last call.
func (r *inUseRenewal) renewNew(ctx context.Context) error {
	uses, newest, err := r.findExpiring()
	if err != nil {
		return err
	}
	if err := r.renewAll(ctx, uses); err != nil {
		return err
	}

	r.renewed = newest
	return nil
}

// confirm returns errNeededAgain if renewNew has leases to renew.
func (r *inUseRenewal) confirm() error {
	uses, _, err := r.findExpiring()
	if len(uses) > 0 {
		r.unconfirmed = uses
		return errNeededAgain
	}
	return err
}

// skipUnconfirmed gives up on the namespaces for which confirm has failed.
func (r *inUseRenewal) skipUnconfirmed() {
	for _, use := range r.unconfirmed {
		if !r.skips(use.Repo) {
			r.skipped = append(r.skipped, pattern.TopLevel(string(use.Repo)))
		}
	}
}

func (r *inUseRenewal) skips(repo oci.Repo) bool {
	return slices.Contains(r.skipped, pattern.TopLevel(string(repo)))
}

// findExpiring returns what renewNew has to renew, and the generation of the newest list.
func (r *inUseRenewal) findExpiring() (uses []fsm.Use, newest uint64, err error) {
	lists, err := InUseLists(r.state)
	if err != nil {
		return nil, 0, err
	}

	reported := make(map[oci.Repo][]digest.Digest)
	for _, list := range lists {
		newest = max(newest, list.Generation)
		if list.Generation <= r.renewed {
			continue
		}

		for repo, digests := range list.Digests {
			if !r.skips(repo) {
				reported[repo] = append(reported[repo], digests...)
			}
		}
	}

	for repo, digests := range reported {
		expiring, err := r.expiringAmong(repo, digests)
		if err != nil {
			return nil, 0, err
		}
		uses = append(uses, expiring...)
	}
	return uses, newest, nil
}

// renewAll proposes the renewals in batches.
func (l *Leases) renewAll(ctx context.Context, uses []fsm.Use) error {
	for batch := range slices.Chunk(uses, pullBatch) {
		if _, err := l.log.Propose(ctx, fsm.Renew{Uses: batch}); err != nil {
			return err
		}
	}
	return nil
}

// expiringAmong returns those of the reported digests and their parent indexes whose leases expire soon.
func (l *Leases) expiringAmong(repo oci.Repo, reported []digest.Digest) ([]fsm.Use, error) {
	inUse, err := withIndexes(l.state, repo, reported)
	if err != nil {
		return nil, err
	}

	var expiring []fsm.Use
	for _, d := range inUse {
		expiresSoon, err := l.state.EndsSoon(repo, d, false)
		if err != nil {
			return nil, err
		}

		// An image stays for a while after its last use, even if the keep-untagged rule ends just then.
		isDormant, err := l.state.IsDormant(repo, d)
		if err != nil {
			return nil, err
		}

		if expiresSoon || isDormant {
			expiring = append(expiring, fsm.Use{Repo: repo, Digest: d})
		}
	}
	return expiring, nil
}

// withIndexes returns the reported digests and the indexes that contain them, directly or indirectly, without
// duplicates. It looks only for the indexes of manifests, because a layer can be part of thousands of images.
func withIndexes(state *fsm.State, repo oci.Repo, reported []digest.Digest) ([]digest.Digest, error) {
	distinct := func(all []digest.Digest) []digest.Digest { return slices.Compact(slices.Sorted(slices.Values(all))) }

	var manifests []digest.Digest
	for _, d := range distinct(reported) {
		if _, err := state.StatManifest(repo, d); err == nil {
			manifests = append(manifests, d)
		} else if !IsUnknown(err) {
			return nil, err
		}
	}

	// Any one index keeps the image. No check looks for its signatures beyond fsm.MaxIndexes either.
	indexes, err := state.IndexesOfAny(repo, manifests)
	return distinct(append(indexes, reported...)), err
}

// Usage is a snapshot of one repository's images that are in use. In the zero value, no image is in use.
type Usage struct {
	// listed maps each reported tag or digest, and each parent index of such a digest, to the lists that report it.
	listed map[Reference][]*InUseList
	// tagged maps the last target of each reported tag to the lists that report the tag.
	tagged map[Reference][]*InUseList
	lists  []InUseList
}

// ReadUsageIn is UsageIn for all current lists. It also returns the errors of InUseLists.
func ReadUsageIn(state *fsm.State, repo oci.Repo) (Usage, error) {
	lists, err := InUseLists(state)
	if err != nil {
		return Usage{}, err
	}

	return UsageIn(state, lists, repo)
}

// UsageIn looks up the images that the lists report in one repository. It fails only if the state can't be read.
func UsageIn(state *fsm.State, lists []InUseList, repo oci.Repo) (Usage, error) {
	usage := Usage{
		listed: make(map[Reference][]*InUseList),
		tagged: make(map[Reference][]*InUseList),
		lists:  lists,
	}

	for i := range lists {
		if !lists[i].Names(repo) {
			continue
		}
		if err := usage.add(state, repo, &lists[i]); err != nil {
			return Usage{}, err
		}
	}
	return usage, nil
}

// add records what a list reports in a repository, with the targets of its tags and the parent indexes of its digests.
func (u Usage) add(state *fsm.State, repo oci.Repo, list *InUseList) error {
	record := func(in map[Reference][]*InUseList, ref Reference) {
		in[ref] = slices.Compact(append(in[ref], list))
	}

	for _, tag := range list.Tags[repo] {
		ref := Reference{Repo: repo, Tag: tag}
		record(u.listed, ref)

		d, err := lastTarget(state, ref)
		if err == nil {
			record(u.tagged, Reference{Repo: repo, Digest: d})
		} else if !IsUnknown(err) {
			return err
		}
	}

	inUse, err := withIndexes(state, repo, list.Digests[repo])
	for _, d := range inUse {
		record(u.listed, Reference{Repo: repo, Digest: d})
	}
	return err
}

// lastTarget returns the image that a tag points at. If the tag is in the trash, workloads still run the image that the
// tag pointed at last.
func lastTarget(state *fsm.State, ref Reference) (digest.Digest, error) {
	d, resolveErr := state.ResolveTag(ref.Repo, ref.Tag)
	if !errors.Is(resolveErr, fsm.ErrManifestUnknown) {
		return d, resolveErr
	}

	deleted, _, err := state.TrashedTags(ref.Repo, string(ref.Tag), "", 1)
	if len(deleted) == 0 {
		return "", cmp.Or(err, resolveErr)
	}

	return deleted[0].Digest, nil
}

// Of returns the lists that report the image d as in use. A list counts if it names d itself, a manifest that d
// contains, or the given tag. That tag must point to d. If tag is empty, any tag that points to d counts.
func (u Usage) Of(repo oci.Repo, tag oci.Tag, d digest.Digest) []*InUseList {
	image := Reference{Repo: repo, Digest: d}

	byTag := u.tagged[image]
	if tag != "" {
		byTag = u.listed[Reference{Repo: repo, Tag: tag}]
	}

	lists := slices.Clone(u.listed[image])
	for _, list := range byTag {
		if !slices.Contains(lists, list) {
			lists = append(lists, list)
		}
	}
	return lists
}

// names reports whether a list names the image d itself, or a tag that last pointed at it. Unlike Of, it doesn't count
// an index merely because one of its platforms is in use.
func (u Usage) names(repo oci.Repo, d digest.Digest) bool {
	image := Reference{Repo: repo, Digest: d}
	hasDigest := func(list *InUseList) bool { return slices.Contains(list.Digests[repo], d) }
	return len(u.tagged[image]) > 0 || slices.ContainsFunc(u.listed[image], hasDigest)
}

// Untagged returns the manifests that are in use but not reachable from any tag, sorted by digest. It fails only if the
// state can't be read.
func (u Usage) Untagged(state *fsm.State, repo oci.Repo) ([]Reference, error) {
	var digests []digest.Digest
	for _, list := range u.lists {
		digests = append(digests, list.Digests[repo]...)
	}
	slices.Sort(digests)

	hasTags := func(reason fsm.Reason) bool { return len(reason.Tags) > 0 }

	var untagged []Reference
	for _, d := range slices.Compact(digests) {
		reasons, err := state.WhyIn(repo, d)
		if err != nil {
			return nil, err
		}

		if len(reasons) > 0 && !slices.ContainsFunc(reasons, hasTags) {
			untagged = append(untagged, Reference{Repo: repo, Digest: d})
		}
	}
	return untagged, nil
}
