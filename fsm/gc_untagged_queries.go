package fsm

import (
	"bytes"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
	"pier/internal/oci"
)

// Untagged describes an image that has no tag, and that is more than a platform or an attachment of another image.
type Untagged struct {
	Digest digest.Digest
	Cause  Cause
	// FormerTag is the image's last tag. It is empty if there was none, or if it is unknown.
	FormerTag oci.Tag
	// Since is when the image became untagged.
	Since time.Time
	// IsCovered reports whether the keep-untagged rule applies to the image. The rule's time may be over.
	IsCovered bool
	// Unused counts the cluster hours since the image became untagged, or since its last pull if that was later.
	Unused uint32
	// Position is the value of after with which UntaggedByTime continues behind the image.
	Position string
}

// UntaggedByTime examines up to limit records of a repository, and returns the untagged images among them, the most
// recently untagged first. An image that an index lists counts only if the rule covers the image itself, and no tag
// leads to it. To continue, pass next as after, until next is empty; a position can contain any bytes.
// UntaggedByTime fails if the state can't be read, and with the error of model.NotMigrated until it has those records.
func (s *State) UntaggedByTime(name oci.Repo, after string, limit int) (images []Untagged, next string, err error) {
	err = s.applier.view(func(tx *bolt.Tx) error {
		if storedLevel(tx) < MinLevel {
			return model.NotMigrated("")
		}

		r := newRemovals(tx, findRepo(tx, name))
		positions, more := page[string](tx, tableUntaggedOrder, r.id.key(), after, limit)
		for _, position := range positions {
			it := manifestItem(r.id, hash(position[positionBytes:]))
			image := r.describeUntagged(it)
			if image.Digest == "" || isRevoked(tx, it) {
				continue
			}

			if !isReferenced(tx, it) || (image.IsCovered && !anyTagged(reasons(tx, name, it))) {
				images = append(images, image)
			}
		}

		next = lastIfMore(positions, more)
		return r.err
	})

	return images, next, err
}

// AllUntagged iterates over the results of UntaggedByTime. It yields an error only if the state can't be read.
func (s *State) AllUntagged(name oci.Repo) iter.Seq2[Untagged, error] {
	return paginate("", func(after string) ([]Untagged, string, error) {
		return s.UntaggedByTime(name, after, iteratorPage)
	})
}

// StatUntagged describes how the manifest d became untagged. Unlike UntaggedByTime, it includes the platform of a
// tagged index, if a push has replaced its own tag. The result is empty for other manifests, and below levelUntagged.
// StatUntagged fails only if the state can't be read.
func (s *State) StatUntagged(name oci.Repo, d digest.Digest) (Untagged, error) {
	return s.query(func(tx *bolt.Tx) (Untagged, error) {
		r := newRemovals(tx, findRepo(tx, name))

		image := r.describeUntagged(manifestItem(r.id, hashOf(d)))
		return image, r.err
	})
}

func (r *removals) describeUntagged(it item) Untagged {
	rec, found := r.untaggedRecord(it)
	if !found {
		return Untagged{}
	}

	return Untagged{
		Digest:    hash(it.name).digest(),
		Cause:     rec.Cause,
		FormerTag: rec.Tag,
		Since:     FromMillis(rec.Time),
		IsCovered: r.isCovered(it, rec),
		Unused:    r.hour - r.lastUse(it, rec),
		Position:  string(rec.orderKey(it)[repoBytes:]),
	}
}

// IsDormant reports whether the manifest d has neither a reference nor a lease, because the keep-untagged rule keeps
// it. A Renew gives it a lease. IsDormant fails only if the state can't be read.
func (s *State) IsDormant(name oci.Repo, d digest.Digest) (bool, error) {
	return s.query(func(tx *bolt.Tx) (bool, error) {
		return isDormant(tx, manifestItem(findRepo(tx, name), hashOf(d))), nil
	})
}

// Waking selects the dormant images that DueWakings wakes.
type Waking int

const (
	// WakeExpiring selects the images that the rule keeps for at most another day.
	WakeExpiring Waking = iota
	// WakeUnprotected selects the images that a forced sweep removes, because only the undo period is left.
	WakeUnprotected
	// WakeAll selects the images that a sweep with the Untagged option removes.
	WakeAll
)

// usedBefore returns the WakeUntagged.UsedBefore for a repository with the given rules.
func (w Waking) usedBefore(policy Policy, hour uint32) uint32 {
	switch {
	case w == WakeAll:
		return math.MaxUint32
	case policy.KeepsUntaggedForever():
		return 0
	case w == WakeExpiring:
		end := hour + wakingLease + 1
		return end - min(end, policy.keepUntagged())
	case policy.KeepUntagged <= MinKeepUntagged:
		return math.MaxUint32
	}
	return hour - min(hour, policy.KeepUntagged)
}

// DueWakings iterates over the commands that wake the selected images of one repository, or of all repositories if name
// is empty. It yields a command again until this node has applied it often enough, so the loop must propose each one,
// or end. The cost doesn't depend on how many images stay dormant. The iterator yields an error only if the state can't
// be read.
func (s *State) DueWakings(name oci.Repo, waking Waking) iter.Seq2[WakeUntagged, error] {
	return s.queryPages("", func(tx *bolt.Tx, from string) ([]WakeUntagged, string, error) {
		return nextWaking(tx, name, waking, []byte(from))
	})
}

// nextWaking returns the first due command from a key in tableDormant on, if there is one, and the key to continue at.
func nextWaking(tx *bolt.Tx, name oci.Repo, waking Waking, from []byte) ([]WakeUntagged, string, error) {
	policies, err := allPolicies(tx)
	if err != nil {
		return nil, "", err
	}

	isLimited := func(policy PolicyUse) bool { return !policy.KeepsUntaggedForever() }
	if waking != WakeAll && !slices.ContainsFunc(policies, isLimited) {
		return nil, "", nil
	}

	var keyPrefix []byte
	if name != "" {
		keyPrefix = findRepo(tx, name).key()
	}

	cursor := tx.Bucket(tableDormant).Cursor()
	k, _ := cursor.Seek(laterPosition(from, keyPrefix))

	for ; k != nil && bytes.HasPrefix(k, keyPrefix); k, _ = cursor.Seek((leadingRepo(k) + 1).key()) {
		repo, err := repoOf(tx, leadingRepo(k))
		if err != nil {
			return nil, "", err
		}

		policy, err := policyOf(tx, repo.Name)
		if err != nil {
			return nil, "", err
		}

		cmd := WakeUntagged{Repo: repo.Name, UsedBefore: waking.usedBefore(policy, readHour(tx))}
		if repo.Deleted == 0 && len(cmd.selected(tx, 1)) > 0 {
			return []WakeUntagged{cmd}, string(k[:repoBytes]), nil
		}
	}

	return nil, "", nil
}
