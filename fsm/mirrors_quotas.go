package fsm

import (
	"math"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// Anyone who may pull can make a mirrored repository grow, so its content must not use up the quota for pushes. A push
// is therefore checked against the pushed content alone. Mirrored content is checked against the total, and package
// mirror evicts it when pushes need the space.
//
// For each policy and upstream, tableMeta counts how much of the policy's usage is mirrored.

var keyMirrorQuotas = []byte("mirrorQuotas")

// mirroredUsagePrefix is the prefix of a policy's counters in tableMeta. The rest of each key is an upstream's name.
func mirroredUsagePrefix(policyKey string) []byte {
	return prefix("mirrored", policyKey)
}

func mirroredUsageKey(policyKey, upstream string) []byte {
	return append(mirroredUsagePrefix(policyKey), upstream...)
}

// SeparateMirrorQuotas stops mirrored repositories from counting against the quotas for pushes. It is a migration that
// belongs to no level, so every cluster proposes it once; see State.LacksMirrorQuotas.
type SeparateMirrorQuotas struct{}

func (SeparateMirrorQuotas) apply(c *change) (Result, error) {
	if hasSeparateMirrorQuotas(c.tx) {
		return Done{}, nil
	}

	c.put(tableMeta, keyMirrorQuotas, number(1))

	policies, err := allPolicies(c.tx)
	c.noteError(err)
	for _, policy := range policies {
		c.recountUsage(policy.Policy)
	}

	return Done{}, nil
}

func hasSeparateMirrorQuotas(tx *bolt.Tx) bool {
	return readNumber(tx, keyMirrorQuotas) != 0
}

// LacksMirrorQuotas reports whether the state is migrated, and has yet to apply SeparateMirrorQuotas. The result is
// false if the state can't be read.
func (s *State) LacksMirrorQuotas() bool {
	lacks, _ := s.query(func(tx *bolt.Tx) (bool, error) {
		return storedLevel(tx) >= MinLevel && !hasSeparateMirrorQuotas(tx), nil
	})
	return lacks
}

// addMirroredUsage adds delta bytes to a policy's counter for an upstream. It does nothing if upstream is empty.
func (q quotas) addMirroredUsage(policyKey, upstream string, delta int64) {
	if upstream == "" || !hasSeparateMirrorQuotas(q.tx) {
		return
	}

	k := mirroredUsageKey(policyKey, upstream)
	total := int64(readNumber(q.tx, k)) + delta
	if total == 0 {
		q.del(tableMeta, k)
	} else {
		q.put(tableMeta, k, number(uint64(total)))
	}
}

// deletePolicy removes a policy together with its counters.
func (c *change) deletePolicy(policyKey string) {
	c.del(tablePolicies, []byte(policyKey))
	c.deleteMirroredUsage(policyKey)
}

func (c *change) deleteMirroredUsage(policyKey string) {
	for _, upstream := range keysBelow[string](c.tx, tableMeta, mirroredUsagePrefix(policyKey), math.MaxInt) {
		c.del(tableMeta, mirroredUsageKey(policyKey, upstream))
	}
}

// mirroredUsage returns how many bytes of a policy's usage don't count against pushes. The repositories of a removed
// upstream are ordinary ones, so they do count.
func mirroredUsage(tx *bolt.Tx, policyKey string) int64 {
	var total int64
	for _, upstream := range keysBelow[string](tx, tableMeta, mirroredUsagePrefix(policyKey), math.MaxInt) {
		if hasUpstream(tx, upstream) {
			total += int64(readNumber(tx, mirroredUsageKey(policyKey, upstream)))
		}
	}
	return total
}

func hasUpstream(tx *bolt.Tx, name string) bool {
	return tx.Bucket(tableDocuments).Get(key(KindUpstream, name)) != nil
}

// IsMirrored reports whether a repository holds the content of an upstream that still exists. It fails only if the
// state can't be read.
func (s *State) IsMirrored(name oci.Repo) (bool, error) {
	return s.query(func(tx *bolt.Tx) (bool, error) {
		repo, err := repoOf(tx, findRepo(tx, name))
		return hasUpstream(tx, repo.Upstream), err
	})
}

// MirroredUsage returns how many bytes of a policy's usage belong to mirrored repositories, and so don't count against
// pushes. It returns 0 before SeparateMirrorQuotas, and fails only if the state can't be read.
func (s *State) MirroredUsage(policyKey string) (int64, error) {
	return s.query(func(tx *bolt.Tx) (int64, error) { return mirroredUsage(tx, policyKey), nil })
}

// fitsMirrored reports whether the policy's quota has space for size more bytes of mirrored content.
func (p PolicyUse) fitsMirrored(size int64) bool {
	return p.Quota == 0 || p.Used+size <= p.Quota
}

// fitsPush reports whether the policy's quota has space for size more bytes of pushed content.
func (p PolicyUse) fitsPush(tx *bolt.Tx, size int64) bool {
	return p.fitsMirrored(size) || p.Used-mirroredUsage(tx, p.Key())+size <= p.Quota
}
