package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/fsm"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/wait"
)

const (
	// holderTimeout is how long Confirm and Mount wait for a node that has the blob.
	holderTimeout      = 3 * time.Second
	holderPollInterval = 100 * time.Millisecond
)

// Blobs stores, finds and deletes the blobs of repositories. Besides the errors that they name, its methods return
// those of GuardedLog.
type Blobs struct {
	*shared
	open limits.Pool // uploads that were started here
}

// Stat returns a blob of a repository, or fsm.ErrBlobUnknown. It needs a quorum only if the local state lacks the blob.
func (b *Blobs) Stat(ctx context.Context, caller Caller, repo fsm.Repo, d digest.Digest) (model.Blob, error) {
	return lookUp(ctx, b.log, caller, func() (model.Blob, error) { return b.state.Blob(repo, d) })
}

// Confirm is Stat for a caller that will rely on the blob instead of uploading it. It renews the blob's lease. If no
// node that has the blob can be reached, the error is fsm.ErrBlobUnknown: the caller then uploads it again, which
// repairs it. An unknown blob gets that error even without a majority: the caller then begins an upload, and learns
// there what is wrong.
func (b *Blobs) Confirm(ctx context.Context, caller Caller, repo fsm.Repo, d digest.Digest) (model.Blob, error) {
	blob, err := b.Stat(ctx, caller, repo, d)
	if errors.Is(err, model.ErrUnavailable) && !errors.Is(err, ErrBehind) {
		err = fsm.ErrBlobUnknown
	}
	if err == nil {
		err = b.waitForHolder(ctx, blob)
	}
	if err == nil {
		err = b.leases.renew(ctx, caller, fsm.Use{Repo: repo, Digest: d, Blob: true})
	}
	return blob, err
}

// waitForHolder waits until a node that has the blob can be reached, at most holderTimeout. If there are no other
// nodes, it doesn't wait. If none is reached, the error is fsm.ErrBlobUnknown.
func (b *Blobs) waitForHolder(ctx context.Context, blob model.Blob) error {
	for deadline := time.Now().Add(holderTimeout); !b.sync.Reachable(ctx, blob); {
		nodes, err := b.state.Nodes()
		if err := cmp.Or(ctx.Err(), err); err != nil {
			return err
		}
		hasPeers := slices.ContainsFunc(nodes, func(n model.Node) bool { return n.ID != b.id && !n.Away })
		if !hasPeers || time.Now().After(deadline) {
			return fsm.ErrBlobUnknown
		}
		if err := wait.Sleep(ctx, holderPollInterval); err != nil {
			return err
		}
	}
	return nil
}

// Open opens a blob that Stat has returned, from this disk or from another node. Set ranges if only parts will be read:
// this node then doesn't download the whole blob. The error is blobsync.ErrNoHolder if no node that has it answers.
func (b *Blobs) Open(ctx context.Context, blob model.Blob, ranges bool) (*blobsync.Reader, error) {
	r, err := b.sync.Open(ctx, blob, ranges)
	if err != nil {
		return nil, fmt.Errorf("open blob %s: %w", blob.Digest, err)
	}
	return r, nil
}

// Put stores a whole blob, and links it to a repository. The errors are fsm.ErrDigestInvalid, and those of StartUpload
// and Upload.Commit.
func (b *Blobs) Put(ctx context.Context, caller Caller, repo fsm.Repo, d digest.Digest, content io.Reader) error {
	if _, err := fsm.ParseDigest(string(d)); err != nil {
		return err
	}
	up, err := b.newUpload(ctx, caller, repo, d.Algorithm())
	if err != nil {
		return err
	}
	defer func() { _ = up.Cancel() }() // does nothing after Commit
	return up.Commit(ctx, caller, d, Chunk{At: AtEnd, Content: content})
}

// Mount links a blob of the repository from to the repository to. An empty from means any repository. After
// fsm.ErrBlobUnknown the caller can upload the blob. Other errors are ErrNoMajority, fsm.ErrQuota, disk.ErrNoSpace
// and blobsync.ErrNodesFull.
func (b *Blobs) Mount(ctx context.Context, caller Caller, to, from fsm.Repo, d digest.Digest) error {
	if err := b.CheckMajority(caller); err != nil {
		return err
	}
	blob, err := lookUp(ctx, b.log, caller, func() (model.Blob, error) {
		if from == "" {
			return b.state.BlobByDigest(d)
		}
		return b.state.Blob(from, d)
	})
	if IsUnknown(err) || errors.Is(err, model.ErrUnavailable) {
		return fsm.ErrBlobUnknown
	}
	if err != nil {
		return err
	}
	if err := b.waitForHolder(ctx, blob); err != nil {
		return err
	}
	return b.link(ctx, caller, fsm.MountBlob{Repo: to, From: from, Digest: d})
}

// link makes a change that links a blob to a repository. The state grows with each link, so most nodes must have space.
// Otherwise links could use up the disk space that deletions need.
func (b *Blobs) link(ctx context.Context, caller Caller, cmd fsm.Command) error {
	if err := b.sync.EnsureSpace(ctx, 0); err != nil {
		return err
	}
	return b.propose(ctx, caller, 0, cmd)
}

// Delete removes a blob from a repository. The errors are fsm.ErrBlobUnknown, and an *fsm.ReferencedError while a
// manifest references the blob.
func (b *Blobs) Delete(ctx context.Context, caller Caller, repo fsm.Repo, d digest.Digest) error {
	return b.propose(ctx, caller, 0, fsm.DeleteBlob{Repo: repo, Digest: d})
}

// OpenIfHeld opens a blob from this node or another one. Unlike Open, it returns fsm.ErrBlobUnknown if no reachable
// node holds the blob, so that a backup can skip the blob instead of retrying.
func (b *Blobs) OpenIfHeld(ctx context.Context, blob model.Blob) (io.ReadCloser, error) {
	content, err := b.sync.Open(ctx, blob, true)
	if errors.Is(err, blobsync.ErrNoHolder) {
		return nil, fsm.ErrBlobUnknown
	}
	if err != nil {
		return nil, err
	}
	return content, nil
}
