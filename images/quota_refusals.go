package images

import (
	"maps"
	"slices"
	"time"

	"pier/fsm"
	"pier/internal/oci"
)

const (
	// maxQuotaRefusals is for how many repositories a node remembers the last push that a quota has refused.
	maxQuotaRefusals = 1000
	// quotaRefusalLifetime is how long a node remembers such a push. It lets an administrator learn of a nightly build.
	quotaRefusalLifetime = 24 * time.Hour
)

// quotaRefusal records that a quota had no space for size more bytes.
type quotaRefusal struct {
	time time.Time
	size int64
}

// RefusingQuotas returns the policies whose quotas have refused a push on this node within the last day, and still have
// no space for that push. They are sorted by key. RefusingQuotas fails only if the state can't be read.
func (g *Gate) RefusingQuotas() ([]fsm.Policy, error) {
	refusing := make(map[string]fsm.Policy)

	for _, repo := range g.quotaRefusals.Keys() {
		refusal, _ := g.quotaRefusals.Get(repo)
		full, err := g.state.QuotasWithoutSpace(repo, refusal.size)
		if err != nil {
			return nil, err
		}

		if len(full) == 0 || time.Since(refusal.time) > quotaRefusalLifetime {
			g.quotaRefusals.Remove(repo)
			continue
		}

		for _, policy := range full {
			refusing[policy.Key()] = policy.Policy
		}
	}

	var policies []fsm.Policy
	for _, key := range slices.Sorted(maps.Keys(refusing)) {
		policies = append(policies, refusing[key])
	}
	return policies, nil
}

// noteQuotaRefusal records that a quota has refused to add content of the given size in bytes to a repository.
func (g *Gate) noteQuotaRefusal(repo oci.Repo, size int64) {
	g.quotaRefusals.Add(repo, quotaRefusal{time: time.Now(), size: size + fsm.EntrySize})
}

// noteRefusedCommand is like noteQuotaRefusal. It ignores the commands that are no part of a push, such as a rename.
func (g *Gate) noteRefusedCommand(cmd fsm.Command) {
	switch c := cmd.(type) {
	case fsm.LinkBlob:
		g.noteQuotaRefusal(c.Repo, c.Size)

	case fsm.MountBlob:
		blob, _ := g.state.BlobByDigest(c.Digest) // Without its size, the blob counts as empty.
		g.noteQuotaRefusal(c.Repo, blob.Size)

	case fsm.PutManifest:
		// The state checks the manifest and its tags separately, so their sum covers both reasons for a refusal.
		furtherTags := int64(max(len(c.Tags)-1, 0))
		g.noteQuotaRefusal(c.Repo, int64(len(c.Body))+furtherTags*fsm.EntrySize)

	case fsm.LinkAttachmentBlob:
		g.noteRefusedCommand(c.Link)
	case fsm.ImportManifest:
		g.noteRefusedCommand(c.Put)
	case fsm.Attach:
		g.noteRefusedCommand(c.Put)
	case fsm.AttachResult:
		g.noteRefusedCommand(c.Attach)
	}
}
