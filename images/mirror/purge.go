package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/late"
	"pier/internal/model"
	"pier/internal/oci"
)

// maxPurgedParts limits how many platforms and layers of a purged image are recorded, so that they fit in a document.
const maxPurgedParts = 1500

// PurgedImage is an image that was purged from a mirrored repository. Pier doesn't fetch it again until an
// administrator unblocks it. A PurgedImage is stored in the replicated state as JSON.
type PurgedImage struct {
	Upstream string        `json:"upstream"`
	Repo     oci.Repo      `json:"repo"`
	Digest   digest.Digest `json:"digest"`
	// Parts lists the image's platforms and layers. They are fetched again only for another image that shares them.
	Parts []digest.Digest `json:"parts,omitempty"`
	By    string          `json:"by,omitempty"`
	Time  time.Time       `json:"time"`

	logIndex uint64 // the position in the log at which the image was blocked
}

func (p PurgedImage) refusal() error {
	return forbid("the image %s@%s was purged, and isn't fetched from the upstream again; "+
		"an administrator can allow it with `pier upstream unblock`", p.Repo, p.Digest)
}

// purgeDocument returns the name of the document for a purged image. It starts with a hash of the repository's name,
// which itself can be too long. With a partial or empty digest, the result is a prefix of such names.
func purgeDocument(repo oci.Repo, d digest.Digest) string {
	return digest.FromString(string(repo)).Encoded() + string(d)
}

func (m *Mirror) purgedImages(namePrefix string) ([]PurgedImage, error) {
	documents, err := m.cfg.State.DocumentsWithPrefix(fsm.KindPurged, namePrefix)
	if err != nil {
		return nil, err
	}

	purged := make([]PurgedImage, len(documents))
	for i, document := range documents {
		if err := json.Unmarshal(document.Body, &purged[i]); err != nil {
			return nil, err
		}
		purged[i].logIndex = document.Generation
	}
	return purged, nil
}

// Purged returns the images that were purged from an upstream's repositories, newest first. It fails only if this
// node's state can't be read.
func (m *Mirror) Purged(upstream string) ([]PurgedImage, error) {
	all, err := m.purgedImages("")
	if err != nil {
		return nil, err
	}

	// A block belongs to the repository's name, so it also applies to an upstream that has taken over the name.
	purged := slices.DeleteFunc(all, func(p PurgedImage) bool {
		current, isCovered := m.Upstreams().Covering(p.Repo)
		isTakenOver := isCovered && current.Name == upstream
		return p.Upstream != upstream && !isTakenOver
	})
	slices.SortFunc(purged, func(a, b PurgedImage) int { return b.Time.Compare(a.Time) })
	return purged, nil
}

// CheckPurged returns an *images.RequestError if a manifest was purged from a mirrored repository.
func (m *Mirror) CheckPurged(name oci.Repo, d digest.Digest) error {
	purged, err := m.purgedImages(purgeDocument(name, d))
	if err != nil || len(purged) == 0 {
		return err
	}
	return purged[0].refusal()
}

// CheckBlocked returns an *images.RequestError if a repository is mirrored, and a manifest or a blob belongs only to an
// image that was purged from it.
func (m *Mirror) CheckBlocked(caller propose.Caller, name oci.Repo, d digest.Digest) error {
	r := m.Repository(name)
	if r == nil {
		return nil
	}

	r.syncStart = caller.SyncStart
	return r.checkPurgedPart(d)
}

// checkPurgedPart is like CheckPurged, but also refuses a platform or a layer of a purged image, unless another image
// in the repository uses it.
func (r *Repository) checkPurgedPart(d digest.Digest) error {
	if err := r.m.CheckPurged(r.name, d); err != nil {
		return err
	}

	// Pulls of cached content end here, without reading all of the repository's purged images.
	parent, err := r.m.cfg.State.NewestParent(r.name, d)
	if err != nil || parent != "" || r.hasManifest(d) {
		return err
	}

	purged, err := r.m.purgedImages(purgeDocument(r.name, ""))
	if err != nil {
		return err
	}

	for _, image := range purged {
		// A sync stores the parts of an image before the manifest that would show them to be shared. It skips the
		// images that were purged before it began, so it can want their parts only for another image.
		isSkippedBySync := image.logIndex <= r.syncStart
		if !isSkippedBySync && slices.Contains(image.Parts, d) {
			return image.refusal()
		}
	}
	return nil
}

// Purge calls remove to purge an image, and reports whether the repository has an upstream. If it has, Purge first
// blocks the image, so that a concurrent pull can't bring it back. Purge returns the errors of remove and of
// propose.GuardedLog.
func (m *Mirror) Purge(
	ctx context.Context, caller propose.Caller, name oci.Repo, d digest.Digest, remove func(context.Context) error,
) (blocked bool, err error) {
	log := m.cfg.Images.Log
	if _, err := log.Wait(ctx, caller, propose.Latest); err != nil {
		return false, err
	}

	info, _ := m.cfg.State.RepoInfo(name) // If the repository doesn't exist, remove says so.
	if _, isMirrored := m.Upstreams().Named(info.Upstream); !isMirrored {
		return false, remove(ctx)
	}

	parts, err := m.partsOf(name, d)
	if err != nil {
		return false, err
	}

	body, err := json.Marshal(PurgedImage{
		Upstream: info.Upstream,
		Repo:     name,
		Digest:   d,
		Parts:    parts,
		By:       caller.Name,
		Time:     time.Now().UTC(),
	})
	if err != nil {
		return false, err
	}

	document := fsm.Document{Kind: fsm.KindPurged, Name: purgeDocument(name, d), Body: body}
	_, err = log.Propose(ctx, caller, fsm.PutDocument{Document: document})
	if errors.Is(err, fsm.ErrDocumentExists) {
		return true, remove(ctx)
	}
	if err != nil {
		return false, err
	}

	// The caller must not be able to keep the block by disconnecting before a refusal.
	ctx = late.Finish(ctx)

	// Keep the block unless the purge was clearly refused, because a purge that has timed out may still be applied.
	err = remove(ctx)
	if err == nil || errors.Is(err, model.ErrUnavailable) {
		return true, err
	}

	// The caller must not be able to keep the block by losing its permission or its turn.
	undo := fsm.DeleteDocument{Kind: fsm.KindPurged, Name: document.Name}
	_, undoErr := log.Propose(ctx, propose.Internal("a refused purge"), undo)
	return false, errors.Join(err, undoErr)
}

// partsOf lists up to maxPurgedParts manifests and blobs below an image, as far as its stored manifests name them.
func (m *Mirror) partsOf(name oci.Repo, image digest.Digest) ([]digest.Digest, error) {
	found := []digest.Digest{image}

	for i := 0; i < len(found) && len(found) <= maxPurgedParts; i++ {
		parts, _, err := m.cfg.State.ReferencesOf(name, found[i])
		if images.IgnoreUnknown(err) != nil {
			return nil, err
		}

		for _, part := range parts {
			if len(found) <= maxPurgedParts && !slices.Contains(found, part) {
				found = append(found, part)
			}
		}
	}

	return found[1:], nil
}

// Unblock lets Pier fetch a purged image from its upstream again, and returns the image. The digest may be shortened.
// Unblock returns ErrNotPurged unless exactly one purged image matches, and the errors of propose.GuardedLog.
func (m *Mirror) Unblock(
	ctx context.Context, caller propose.Caller, name oci.Repo, shortDigest string,
) (PurgedImage, error) {
	purged, err := m.purgedImages(purgeDocument(name, ""))
	if err != nil {
		return PurgedImage{}, err
	}

	matches := slices.DeleteFunc(purged, func(p PurgedImage) bool {
		return !strings.HasPrefix(p.Digest.String(), shortDigest) && !strings.HasPrefix(p.Digest.Encoded(), shortDigest)
	})
	if len(matches) != 1 || shortDigest == "" {
		return PurgedImage{}, ErrNotPurged
	}

	unblock := fsm.DeleteDocument{Kind: fsm.KindPurged, Name: purgeDocument(name, matches[0].Digest)}
	_, err = m.cfg.Images.Log.Propose(ctx, caller, unblock)
	return matches[0], err
}
