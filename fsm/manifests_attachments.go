package fsm

import (
	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// Unlike a push, the commands below never create a repository, and leave a mirrored repository mirrored. Scanners use
// them everywhere, and all other clients use them in mirrored repositories.

// Attach stores an untagged manifest whose subject is in the repository, and removes the attachments that it replaces.
// The result and the errors are those of PutManifest. The command is also refused with ErrManifestUnknown if the
// subject is missing, and with ErrCommandInvalid if it sets a tag or the manifest has no subject.
type Attach struct {
	Put PutManifest
	// Replaces lists attachments to remove without going through the trash. An entry is ignored unless it has the same
	// subject and author as the new attachment, and no tag, index or pin keeps it.
	Replaces []digest.Digest
}

func (cmd Attach) apply(c *change) (Result, error) {
	parsed, err := cmd.Put.parse()
	if err != nil {
		return nil, err
	}
	if parsed.Subject == "" || len(cmd.Put.Tags) > 0 {
		return nil, ErrCommandInvalid
	}

	repo := findRepo(c.tx, cmd.Put.Repo)
	subject := hashOf(parsed.Subject)
	if !exists(c.tx, manifestItem(repo, subject)) {
		return nil, ErrManifestUnknown
	}

	result, err := c.applyAsAttachment(repo, cmd.Put)
	if err != nil {
		return nil, err
	}

	for _, old := range cmd.Replaces {
		if old != cmd.Put.Digest {
			c.removeOwnAttachment(repo, subject, hashOf(old))
		}
	}
	return result, nil
}

// removeOwnAttachment implements Attach.Replaces for the manifest h. Its blobs get the usual lease, because a client
// may just have been told that they exist.
func (c *change) removeOwnAttachment(repo repoID, subject, h hash) {
	var manifest manifestRecord
	if !c.getRecord(tableManifests, repo.key(string(h)), &manifest) {
		return
	}

	it := manifestItem(repo, h)
	isOwn := manifest.Subject == subject && manifest.By == c.by

	switch {
	case !isOwn:
	case !isReferenced(c.tx, it) && !isPinned(c.tx, it):
		c.discardAttachment(repo, h, manifest)
	case storedLevel(c.tx) >= levelAccounting:
		// Any pusher can keep a clean report by tagging it, but its author no longer vouches for it.
		manifest.By += byCopy
		c.putLargeRecord(tableManifests, repo.key(string(h)), &manifest)
	}
}

// discardAttachment removes an untagged attachment without going through the trash.
func (c *change) discardAttachment(repo repoID, h hash, manifest manifestRecord) {
	c.removeManifest(repo, h, manifest)
	c.release(repo, manifest.Needs)
	if !c.hasManifest(repo, h) {
		c.dropAttachments(repo, h, sweepHourly)
	}
}

// LinkAttachmentBlob adds an uploaded blob to a repository, for a later Attach. It fails whenever LinkBlob would, and
// is also refused with ErrNameUnknown if the repository doesn't exist. The blob may use the allowance for scan results,
// and the empty blob of a failure mark needs no quota at all.
type LinkAttachmentBlob struct {
	Link LinkBlob
}

func (cmd LinkAttachmentBlob) apply(c *change) (Result, error) {
	repo := findRepo(c.tx, cmd.Link.Repo)
	if repo == 0 {
		return nil, ErrNameUnknown
	}

	h := hashOf(cmd.Link.Digest)
	isNewInMirror := c.peekRepo(repo).Upstream != "" && !c.hasLink(repo, h)

	c.quotas.scanning = true
	c.quotas.exempt = cmd.Link.Digest == v1.DescriptorEmptyJSON.Digest && storedLevel(c.tx) >= levelAccounting

	result, err := c.applyAsAttachment(repo, cmd.Link)
	if err != nil {
		return nil, err
	}

	if isNewInMirror {
		c.put(tableUploaded, repo.key(string(h)), nil)
	}
	return result, nil
}

// applyAsAttachment applies a push, but keeps the repository's upstream and the time of its last push.
func (c *change) applyAsAttachment(repo repoID, push Command) (Result, error) {
	upstream := c.peekRepo(repo).Upstream
	pushed := c.peekRepo(repo).Pushed
	c.quotas.mirroring = hasUpstream(c.tx, upstream)

	result, err := push.apply(c)
	if err != nil {
		return nil, err
	}

	rec := c.repo(repo)
	rec.Upstream = upstream
	rec.Pushed = pushed
	return result, nil
}

// isLocalAttachment reports whether a client has attached the manifest h, which therefore doesn't come from an
// upstream. It relies on CopyManifest marking every manifest as partial.
func isLocalAttachment(tx *bolt.Tx, repo repoID, h hash) bool {
	manifest, _, err := read[manifestRecord](tx, tableManifests, repo.key(string(h)))
	return err == nil && manifest.Subject != "" && !manifest.Partial
}

// IsLocalAttachment reports whether a manifest is an attachment that a client has pushed, rather than one from an
// upstream. It returns false if the state can't be read.
func (s *State) IsLocalAttachment(name oci.Repo, d digest.Digest) bool {
	isLocal, _ := s.query(func(tx *bolt.Tx) (bool, error) {
		return isLocalAttachment(tx, findRepo(tx, name), hashOf(d)), nil
	})
	return isLocal
}

// IsUploaded reports whether a client has uploaded a blob to a mirrored repository, for an attachment. It returns false
// if the state can't be read.
func (s *State) IsUploaded(name oci.Repo, d digest.Digest) bool {
	isUploaded, _ := s.query(func(tx *bolt.Tx) (bool, error) {
		return hasPrefix(tx, tableUploaded, findRepo(tx, name).key(string(hashOf(d)))), nil
	})
	return isUploaded
}
