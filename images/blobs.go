package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/cache"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/wait"
)

const (
	// holderTimeout is how long Confirm and Mount wait for a node that holds the blob to become reachable.
	holderTimeout      = 3 * time.Second
	holderPollInterval = 100 * time.Millisecond
)

// Blobs uploads, finds and deletes the blobs of repositories. In addition to the errors that they document, its methods
// can return the errors of GuardedLog. Blobs is safe for concurrent use.
type Blobs struct {
	*shared
	open limits.Pool // limits the number of unfinished uploads on this node

	overflows cache.LRU[oci.Repo, overflow] // see nodeForRetry
}

// Stat returns the metadata of a blob, or fsm.ErrBlobUnknown if the repository doesn't contain it. It needs a quorum
// only if the blob is missing from the local state.
func (b *Blobs) Stat(ctx context.Context, caller propose.Caller, repo oci.Repo, d digest.Digest) (model.Blob, error) {
	return lookUp(ctx, b.log, caller, func() (model.Blob, error) { return b.find(ctx, caller, repo, d) })
}

// find looks up a blob in the local state file, if the Gate allows the caller to read it.
func (b *Blobs) find(ctx context.Context, caller propose.Caller, repo oci.Repo, d digest.Digest) (model.Blob, error) {
	// A missing blob isn't checked for a purge, because a newer state may have another image that shares it.
	blob, lookupErr := b.state.Blob(repo, d)
	if _, err := b.gate.CheckRead(ctx, caller, Content{Repo: repo, Blob: blob.Digest}); err != nil {
		return model.Blob{}, err
	}
	return blob, lookupErr
}

// Confirm is like Stat, for a client that will skip its upload if the blob exists. Confirm renews the blob's lease,
// which keeps garbage collection from removing the blob before the manifest arrives. Clients ask for every blob
// of a push, so Confirm doesn't force the state to commit the previous uploads.
//
// Confirm also returns fsm.ErrBlobUnknown if no node that holds the blob is reachable, or if a lease that ends soon
// can't be renewed. The client then uploads the blob again, which repairs it and gives it a new lease.
func (b *Blobs) Confirm(
	ctx context.Context, caller propose.Caller, repo oci.Repo, d digest.Digest,
) (model.Blob, error) {
	blob, err := b.findForPush(ctx, caller, repo, d)
	if err != nil {
		return blob, err
	}

	if err := b.waitForHolder(ctx, blob); err != nil {
		return blob, err
	}

	return blob, b.leases.renew(ctx, caller, fsm.Use{Repo: repo, Digest: d, Blob: true})
}

// findForPush is like Stat, but also sees pending blobs, and waits for a leader as the other requests of a push do.
func (b *Blobs) findForPush(
	ctx context.Context, caller propose.Caller, repo oci.Repo, d digest.Digest,
) (model.Blob, error) {
	query := func() (model.Blob, error) {
		pending, _ := b.state.PendingBlobs(repo)
		blob, ok := pending[d]
		if !ok {
			return b.find(ctx, caller, repo, d)
		}

		_, err := b.gate.CheckRead(ctx, caller, Content{Repo: repo, Blob: d})
		return blob, err
	}

	began := time.Now()
	refusesPushes := b.CheckMajority(caller) != nil

	for {
		blob, err := lookUp(fsm.AcceptPending(ctx), b.log, caller, query)

		switch {
		case !errors.Is(err, model.ErrUnavailable) || errors.Is(err, ErrBehind):
			return blob, err
		case refusesPushes:
			// Let the client start an upload, which fails with an error that explains the outage.
			return blob, fsm.ErrBlobUnknown
		case time.Since(began) >= propose.ElectionTimeout:
			// Another node may have just acknowledged the blob. Docker asks again then, and gives up if it is unknown.
			return blob, err
		}

		if err := wait.Sleep(ctx, holderPollInterval); err != nil {
			return blob, err
		}
	}
}

// waitForHolder waits until a node that holds the blob is reachable. It returns fsm.ErrBlobUnknown after holderTimeout,
// or immediately if there are no other nodes to wait for.
func (b *Blobs) waitForHolder(ctx context.Context, blob model.Blob) error {
	deadline := time.Now().Add(holderTimeout)

	for !b.sync.Reachable(ctx, blob) {
		if err := ctx.Err(); err != nil {
			return err
		}

		nodes, err := b.state.Nodes()
		if err != nil {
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

// Open opens a blob that Stat has returned, from the source that suits the wanted bytes. It returns
// blobsync.ErrNoHolder if no node that holds the blob responds. The caller must close the reader.
func (b *Blobs) Open(ctx context.Context, blob model.Blob, want blobsync.Want) (*blobsync.Reader, error) {
	r, err := b.sync.Open(ctx, blob, want)
	if err != nil {
		return nil, fmt.Errorf("open blob %s: %w", blob.Digest, err)
	}
	return r, nil
}

// Put uploads a whole blob in one call, and links it to a repository. If content is a DeclaredContent, Put
// checks its length before reading it. Put returns oci.ErrDigestInvalid for a malformed digest, and the errors of
// StartUpload and Upload.Commit.
func (b *Blobs) Put(
	ctx context.Context, caller propose.Caller, repo oci.Repo, d digest.Digest, content io.Reader,
) error {
	if _, err := oci.ParseDigest(string(d)); err != nil {
		return err
	}

	upload, err := b.newUpload(ctx, caller, repo, d.Algorithm())
	if err != nil {
		return err
	}
	defer func() { _ = upload.Cancel() }() // Cancel has no effect after a successful Commit.

	err = upload.Commit(ctx, caller, d, Chunk{At: AtEnd, Content: content})

	tooLarge, isTooLarge := errors.AsType[*blobsync.TooLargeError](err)
	mayForward := upload.Size() == 0 && !caller.Relayed // Nothing has been read from content.
	if isTooLarge && tooLarge.Other != "" && mayForward {
		return &ElsewhereError{Other: tooLarge.Other, Err: err}
	}

	return err
}

// Mount links a blob from one repository into another, so that the client doesn't have to upload it. If from is empty,
// the blob may come from any repository.
//
// Mount returns fsm.ErrBlobUnknown if the blob can't be found or reached, in which case the client should upload it.
// Mount can also return ErrNoMajority, fsm.ErrQuota, disk.ErrNoSpace or blobsync.ErrNodesFull.
func (b *Blobs) Mount(ctx context.Context, caller propose.Caller, to, from oci.Repo, d digest.Digest) error {
	if err := b.CheckMajority(caller); err != nil {
		return err
	}

	if b.gate.onlyAttaches(caller, to) {
		return fsm.ErrBlobUnknown // An attachment needs no layers of other images, and is small enough to upload.
	}

	blob, err := lookUp(ctx, b.log, caller, func() (model.Blob, error) {
		if from == "" {
			return b.state.BlobByDigest(d)
		}
		if _, err := b.gate.CheckRead(ctx, caller, Content{Repo: from, Blob: d}); err != nil {
			return model.Blob{}, fsm.ErrBlobUnknown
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

	return b.propose(ctx, caller, fsm.MountBlob{Repo: to, From: from, Digest: d})
}

// Delete removes a blob from a repository. It returns fsm.ErrBlobUnknown if the repository doesn't contain the blob,
// and an *fsm.ReferencedError if a manifest still references it.
func (b *Blobs) Delete(ctx context.Context, caller propose.Caller, repo oci.Repo, d digest.Digest) error {
	return b.propose(ctx, caller, fsm.DeleteBlob{Repo: repo, Digest: d})
}

// OpenIfHeld opens a blob from this node, another one or the bucket. Unlike Open, it returns fsm.ErrBlobUnknown if no
// reachable node holds the blob, so that a backup can skip the blob instead of retrying. An outage of the bucket
// remains an error.
func (b *Blobs) OpenIfHeld(ctx context.Context, blob model.Blob) (io.ReadCloser, error) {
	return unknownUnlessHeld(b.sync.Open(ctx, blob, blobsync.WantParts()))
}

// OpenForBackup is like OpenIfHeld, but doesn't cache what it reads from the bucket.
func (b *Blobs) OpenForBackup(ctx context.Context, blob model.Blob) (io.ReadCloser, error) {
	return unknownUnlessHeld(b.sync.OpenOnce(ctx, blob))
}

func unknownUnlessHeld(content *blobsync.Reader, err error) (io.ReadCloser, error) {
	if errors.Is(err, blobsync.ErrNoHolder) && !errors.Is(err, model.ErrBucket) {
		return nil, fsm.ErrBlobUnknown
	}
	if err != nil {
		return nil, err
	}
	return content, nil
}

// BlobIndex implements blobsync.Index: it tells package blobsync which blobs the images need.
type BlobIndex struct {
	*fsm.State
	propose.Log
}

// Blob looks up a blob by its digest. It returns blobsync.ErrUnwanted if no repository contains the blob.
func (x BlobIndex) Blob(d digest.Digest) (model.Blob, error) {
	b, err := x.BlobByDigest(d)
	if errors.Is(err, fsm.ErrBlobUnknown) {
		return b, blobsync.ErrUnwanted
	}
	return b, err
}

// Drop unlinks a lost blob from every repository in which no manifest references it. If a manifest still references the
// blob, the link stays and the returned error includes an *fsm.ReferencedError. This applies to mirrored repositories
// too, because a node that rejoins later may bring the blob back.
func (x BlobIndex) Drop(ctx context.Context, blob model.Blob) error {
	if err := x.WaitChecked(ctx); err != nil {
		return err
	}

	reasons, err := x.Why(blob.Digest)
	errs := []error{err}

	for _, reason := range reasons {
		switch {
		case len(reason.Path) > 0:
			errs = append(errs, &fsm.ReferencedError{Manifests: reason.Path[:1]})
		case len(reason.Tags) == 0:
			_, err := x.Propose(ctx, fsm.DeleteBlob{Repo: reason.Repo, Digest: blob.Digest, Since: blob.Since})
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
