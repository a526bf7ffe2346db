package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/fsm"
	"pier/internal/disk"
)

const (
	// maxUploads is how many uploads may be open on a node. Beyond that, new ones end those that are idle.
	maxUploads = 2048
	// uploadLockTimeout is how long a call waits while another one writes to the same upload. Usually that is an earlier
	// request of the same client, which lost its connection and is now retrying. Some clients, such as regctl, don't retry
	// after an error.
	uploadLockTimeout = 5 * time.Second
)

// Upload is a blob that arrives in several calls. It belongs to the node that started it, and survives a restart.
type Upload struct {
	blobs *Blobs
	repo  fsm.Repo
	file  *blobsync.Upload
}

// Chunk is a part of an upload.
type Chunk struct {
	At      int64     // offset of the first byte, or AtEnd
	Content io.Reader // nil: no bytes
}

// AtEnd is the offset of a chunk that follows the bytes that the upload has.
const AtEnd = -1

// StartUpload starts an upload to a repository. Its bytes are hashed with the algorithm as they arrive; an empty one
// means sha256. The errors are ErrNoMajority, an *ElsewhereError, disk.ErrNoSpace, disk.ErrFaulty, and
// limits.ErrBusy or limits.ErrFlood if too many uploads are open.
func (b *Blobs) StartUpload(ctx context.Context, caller Caller, repo fsm.Repo, alg digest.Algorithm) (Upload, error) {
	up, err := b.newUpload(ctx, caller, repo, alg)
	if err != nil {
		return Upload{}, err
	}
	if _, err := b.open.Acquire(ctx, caller.Source, 1, openUpload{up.file}); err != nil {
		_ = up.Cancel()
		return Upload{}, err
	}
	return up, nil
}

func (b *Blobs) newUpload(ctx context.Context, caller Caller, repo fsm.Repo, alg digest.Algorithm) (Upload, error) {
	if err := b.CheckMajority(caller); err != nil {
		return Upload{}, err
	}
	if !caller.Relayed && b.sync.LacksRoom() {
		if other := b.sync.OtherUploadNode(ctx); other != "" {
			return Upload{}, &ElsewhereError{Other: other, Err: disk.ErrNoSpace}
		}
	}
	var file *blobsync.Upload
	err := b.sync.Fault()
	if err == nil {
		file, err = b.sync.Uploads.New(string(repo), alg)
	}
	if (disk.IsRefused(err) || errors.Is(err, disk.ErrHangs)) && !caller.Relayed {
		if other := b.sync.OtherUploadNode(ctx); other != "" {
			return Upload{}, &ElsewhereError{Other: other, Err: err}
		}
	}
	if errors.Is(err, disk.ErrHangs) { // no other node takes it, so the upload waits
		file, err = b.sync.Uploads.New(string(repo), alg)
	}
	if err != nil {
		return Upload{}, fmt.Errorf("start an upload: %w", err)
	}
	return Upload{b, repo, file}, nil
}

// openUpload is an upload as a limits.Holder. Its lease is never released: a finished upload reports limits.Ended, so
// the pool takes the lease back when another upload needs it.
type openUpload struct{ *blobsync.Upload }

// End cancels the upload. Its client gets blobsync.ErrUploadUnknown and starts the blob again.
func (u openUpload) End() { _ = u.Cancel() }

// FindUpload returns an upload of this node to a repository, or blobsync.ErrUploadUnknown.
func (b *Blobs) FindUpload(repo fsm.Repo, id string) (Upload, error) {
	file, err := b.sync.Uploads.Find(string(repo), id)
	return Upload{b, repo, file}, err
}

// ID returns the upload's ID on this node.
func (u Upload) ID() string { return u.file.ID() }

// Size returns the number of bytes received.
func (u Upload) Size() int64 { return u.file.Size() }

// Cancel ends the upload and removes its bytes. The error is blobsync.ErrUploadUnknown if it has ended already.
func (u Upload) Cancel() error { return u.file.Cancel() }

// Append adds a chunk. If reading it fails, the upload keeps what was read. The errors are blobsync.ErrOffset if the
// chunk doesn't begin at the upload's end, blobsync.ErrUploadBusy, blobsync.ErrUploadUnknown, disk.ErrNoSpace, and
// fsm.ErrQuota, which cancels the upload.
func (u Upload) Append(ctx context.Context, c Chunk) error {
	if err := u.file.Lock(ctx, uploadLockTimeout); err != nil {
		return err
	}
	defer u.file.Unlock()
	return u.append(c)
}

func (u Upload) append(c Chunk) error {
	if c.Content == nil {
		return nil
	}
	if _, err := u.file.Append(c.At, &quotaReader{Reader: c.Content, check: u.checkQuota}); err != nil {
		return fmt.Errorf("append to an upload: %w", err)
	}
	return nil
}

// Commit adds the last chunk, makes the upload a blob, and links that to the repository. A caller that lost the answer
// can repeat the call. Therefore Commit ignores the end of ctx once all bytes are here: otherwise the repeated bytes
// would be appended again. The errors are those of Append, blobsync.ErrDigestMismatch, blobsync.ErrLost and
// blobsync.ErrNodesFull.
func (u Upload) Commit(ctx context.Context, caller Caller, d digest.Digest, last Chunk) error {
	if err := u.store(ctx, d, last); err != nil {
		return fmt.Errorf("commit %s: %w", d, err)
	}
	if last.Content != nil {
		_, _ = io.Copy(io.Discard, last.Content) // a repeated chunk wasn't read
	}
	cmd := fsm.LinkBlob{Repo: u.repo, Digest: d, Size: u.Size(), Origin: u.blobs.id}
	err := u.blobs.link(context.WithoutCancel(ctx), caller, cmd)
	if err == nil || errors.Is(err, fsm.ErrQuota) { // a refused blob counts in no quota, so its file must not be protected
		u.file.Linked()
	}
	if err != nil {
		return fmt.Errorf("link %s: %w", d, err)
	}
	return nil
}

// store appends the last chunk, and makes the upload a blob on this disk.
func (u Upload) store(ctx context.Context, d digest.Digest, last Chunk) error {
	if err := u.file.Lock(ctx, uploadLockTimeout); err != nil {
		return err
	}
	defer u.file.Unlock()
	err := u.append(last)
	// A chunk at another offset may be a repeated one. Then the upload's bytes already match the digest.
	misplaced := errors.Is(err, blobsync.ErrOffset)
	if err != nil && !misplaced {
		return err
	}
	if _, err := u.blobs.state.Blob(u.repo, d); IsUnknown(err) {
		if err := u.checkQuota(); err != nil { // the state checks it too, but only after the file was stored
			return err
		}
	}
	err = u.file.Commit(d)
	if misplaced && errors.Is(err, blobsync.ErrDigestMismatch) {
		return blobsync.ErrOffset
	}
	return err
}
