package images

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/oci"
)

// An upload that doesn't fit must not keep the disk full, because all other pushes would fail with it. Its data is
// therefore deleted before the client gets the error. The nodes that tail the upload then delete their copies too.

const (
	// negligibleUpload is the size in bytes up to which deleting an upload would help no other push.
	negligibleUpload = 4 << 10

	// overflowTTL is how long a node expects a client to repeat an upload that was too large for its disk.
	overflowTTL = 5 * time.Minute
	// maxOverflows is for how many repositories a node remembers such an upload.
	maxOverflows = 64
)

// overflow describes an upload that was too large for this node, but not for the other nodes.
type overflow struct {
	size int64 // the room that another node needs, in bytes
	time time.Time
}

// sizeAfter returns the least size that the upload will have after a chunk, or 0 if the chunk declares no length or
// won't be appended. A chunk without an offset may repeat the upload's bytes instead of following them.
func (u Upload) sizeAfter(chunk Chunk) int64 {
	content, _ := chunk.Content.(DeclaredContent)

	switch {
	case content.Length <= 0:
		return 0
	case chunk.At == AtEnd:
		return content.Length
	case chunk.At == u.Size():
		return chunk.At + min(content.Length, math.MaxInt64-chunk.At)
	default:
		return 0
	}
}

// checkRoom ends the upload if size bytes of it can't fit, and then returns the error of blobsync.Sync.CheckRoom. The
// caller must hold the file's lock.
func (u Upload) checkRoom(ctx context.Context, d digest.Digest, size int64) error {
	if u.file.IsCommitted() {
		return nil // The client is repeating a request that has succeeded.
	}

	err := u.blobs.sync.CheckRoom(ctx, d, size)
	if err != nil {
		u.discard()
		u.noteOverflow(err)
	}
	return err
}

// endIfFull ends the upload if err says that the disk is full, and then returns the error for the client. It returns
// any other error unchanged.
func (u Upload) endIfFull(ctx context.Context, err error) error {
	if !errors.Is(err, disk.ErrNoSpace) {
		return err
	}

	// Looking for another node can take a second, so the space is freed first.
	size := u.Size()
	isTooLarge := u.blobs.sync.HasFilledDisk(size)
	u.discard()

	if isTooLarge {
		err = u.blobs.sync.RefuseUnfinished(ctx, size)
		u.noteOverflow(err)
	}
	return err
}

// discard deletes the data of an upload that was refused. An upload that has hardly begun stays open, so that a client
// that repeats only its last request learns the cause again, or succeeds.
func (u Upload) discard() {
	if u.Size() > negligibleUpload {
		_ = u.Cancel()
	}
}

// noteOverflow remembers a refused upload for nodeForRetry, if err says that other nodes have room for it.
func (u Upload) noteOverflow(err error) {
	if tooLarge, ok := errors.AsType[*blobsync.TooLargeError](err); ok && tooLarge.Other != "" {
		u.blobs.overflows.Add(u.repo, overflow{size: tooLarge.Needed, time: time.Now()})
	}
}

// nodeForRetry returns the node that should receive a new upload because it may repeat one that was too large for this
// node, or "" if there is none. The request that starts an upload doesn't give its size, so without this memory a node
// with a small disk would refuse the blob every time.
func (b *Blobs) nodeForRetry(ctx context.Context, repo oci.Repo) model.NodeID {
	last, ok := b.overflows.Get(repo)
	if !ok || time.Since(last.time) > overflowTTL {
		return ""
	}

	return b.sync.NodeWithRoom(ctx, last.size)
}
