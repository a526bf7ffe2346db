package fsm

import (
	"slices"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
	"pier/internal/oci"
)

// A full quota must not freeze an old, clean result. Scan results may therefore exceed each quota by an allowance, and
// beyond that an image can still get the mark of a failed scan.
const (
	minScanAllowance = 32 << 20
	maxMarkSize      = 4 << 10
	// An image that has this many marks or referrers gets further free marks only from a trusted scanner.
	maxFreeMarks    = 2
	maxMarkSiblings = 50
)

// scanAllowance returns by how many bytes scan results may exceed the policy's quota.
func (p PolicyUse) scanAllowance(tx *bolt.Tx) int64 {
	if storedLevel(tx) < levelAccounting {
		return 0
	}
	return max(minScanAllowance, p.Quota/10)
}

// AttachResult is Attach for the result of a scan, which may use the allowance beyond the quotas.
type AttachResult struct {
	Attach Attach
	// Unchanged omits the event, because the result only confirms the one that it replaces.
	Unchanged bool
	// Trusted is true for the administrators' scanner, whose failure marks no pusher may crowd out.
	Trusted bool
}

func (cmd AttachResult) apply(c *change) (Result, error) {
	parsed, err := cmd.Attach.Put.parse()
	if err != nil {
		return nil, err
	}

	repo := findRepo(c.tx, cmd.Attach.Put.Repo)
	c.quotas.scanning = true
	c.quotas.exempt = isFailureMark(parsed) && (cmd.Trusted || c.acceptsFreeMark(repo, hashOf(parsed.Subject)))
	c.unchanged = cmd.Unchanged
	return cmd.Attach.apply(c)
}

func isFailureMark(m oci.Parsed) bool {
	empty := v1.DescriptorEmptyJSON.Digest
	isEmpty := len(m.Needs) == 2 && m.Needs[0] == empty && m.Needs[1] == empty
	return m.ArtifactType == model.TypeScanFailure && m.Subject != "" && m.Size <= maxMarkSize && isEmpty
}

// isStoredMark reports whether the manifest h is the mark of a failed scan. It reads the record instead of the body,
// which may be damaged on one node, so any small attachment without content counts.
func (c *change) isStoredMark(repo repoID, h hash) bool {
	empty := hashOf(v1.DescriptorEmptyJSON.Digest)

	var m manifestRecord
	isSmall := c.imageSize(repo, h) <= 2*maxMarkSize && c.getRecord(tableManifests, repo.key(string(h)), &m)
	return isSmall && m.Subject != "" && slices.Equal(m.Needs, []hash{empty, empty})
}

// acceptsFreeMark limits the marks that a team can store beyond its allowance to a few for each image.
func (c *change) acceptsFreeMark(repo repoID, subject hash) bool {
	var image manifestRecord
	c.getRecord(tableManifests, repo.key(string(subject)), &image)

	referrers := keysBelow[hash](c.tx, tableReferrers, repo.key(string(subject)), maxMarkSiblings)
	if image.Subject != "" || len(referrers) == maxMarkSiblings {
		return false
	}

	marks := slices.DeleteFunc(referrers, func(h hash) bool { return !c.isStoredMark(repo, h) })
	return len(marks) < maxFreeMarks
}
