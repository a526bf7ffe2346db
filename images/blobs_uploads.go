package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/blobsync"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/disk"
	"pier/internal/late"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/timing"
)

const (
	// maxUploads is how many uploads may be open on a node. At this limit, idle uploads are canceled to admit new ones.
	maxUploads = 2048

	// uploadLockTimeout is how long a request waits while another request writes to the same upload. This usually
	// happens when a client retries after losing its connection. Waiting is better than failing, because some clients,
	// such as regctl, give up after an error response.
	uploadLockTimeout = 5 * time.Second
)

// Upload is an upload session, in which a blob arrives in one or more chunks. It belongs to the node that started it,
// and survives a restart of that node.
type Upload struct {
	blobs *Blobs
	repo  oci.Repo
	file  *blobsync.Upload

	isResult bool // The blob belongs to the result of a scan.
}

// Chunk is a contiguous part of a blob that is being uploaded.
type Chunk struct {
	At      int64     // the offset of the chunk's first byte in the blob, or AtEnd
	Content io.Reader // nil for an empty chunk; a DeclaredContent if its length is known
}

// DeclaredContent is content whose length the client has announced, so that it can be refused before it is read.
type DeclaredContent struct {
	io.Reader
	Length int64 // in bytes; negative if it is unknown after all
}

// AtEnd is a value for Chunk.At that appends the chunk to whatever the upload has received so far.
const AtEnd = -1

// StartUpload starts an upload to a repository. The content is hashed with alg as it arrives, or with SHA-256 if alg is
// empty.
//
// If this node's disk can't accept the upload, StartUpload returns an *ElsewhereError that names a node that can. If
// there is no such node, it returns disk.ErrNoSpace or disk.ErrFaulty. It returns limits.ErrBusy or limits.ErrFlood if
// too many uploads are open, and ErrNoMajority during an outage.
func (b *Blobs) StartUpload(
	ctx context.Context, caller propose.Caller, repo oci.Repo, alg digest.Algorithm,
) (Upload, error) {
	upload, err := b.newUpload(ctx, caller, repo, alg)
	if err != nil {
		return Upload{}, err
	}

	if _, err := b.open.Acquire(ctx, caller.Source, 1, openUpload{upload.file}); err != nil {
		_ = upload.Cancel()
		return Upload{}, err
	}

	b.sync.PollSpaceEarly(ctx)
	return upload, nil
}

// ReplaceUpload is like StartUpload for a client whose upload was lost, but never returns an *ElsewhereError. That
// client may have sent a part of the blob already. If the digest doesn't match, Commit therefore returns ErrUploadLost
// instead of blaming the client.
func (b *Blobs) ReplaceUpload(ctx context.Context, caller propose.Caller, repo oci.Repo) (Upload, error) {
	caller.Relayed = true // Like a relayed request, this one can't be passed on.

	upload, err := b.StartUpload(ctx, caller, repo, "")
	if err != nil {
		return Upload{}, err
	}

	upload.file.MayLackStart.Store(true)
	return upload, nil
}

// newUpload creates an upload on this node, or returns an *ElsewhereError if another node should receive the blob.
func (b *Blobs) newUpload(
	ctx context.Context, caller propose.Caller, repo oci.Repo, alg digest.Algorithm,
) (Upload, error) {
	if err := b.CheckMajority(caller); err != nil {
		return Upload{}, err
	}

	mayForward := !caller.Relayed
	if mayForward && b.sync.LowOnSpace() {
		if other := b.sync.OtherUploadNode(ctx); other != "" {
			return Upload{}, &ElsewhereError{Other: other, Err: disk.ErrNoSpace}
		}
	}

	if mayForward {
		if other := b.nodeForRetry(ctx, repo); other != "" {
			return Upload{}, &ElsewhereError{Other: other, Err: disk.ErrNoSpace}
		}
	}

	file, err := b.createIfHealthy(repo, alg)
	diskHangs := errors.Is(err, disk.ErrHangs)
	if mayForward && (diskHangs || disk.IsRefused(err)) {
		if other := b.sync.OtherUploadNode(ctx); other != "" {
			return Upload{}, &ElsewhereError{Other: other, Err: err}
		}
	}

	if diskHangs {
		// No other node can take the upload, so it has to wait for this node's disk.
		file, err = b.sync.Uploads.New(string(repo), alg)
	}
	if err != nil {
		return Upload{}, fmt.Errorf("start an upload: %w", err)
	}

	return Upload{blobs: b, repo: repo, file: file, isResult: caller.PushesResults(repo)}, nil
}

// OtherNode returns another storage node whose disk can accept a push, or "" if none responds within a second.
func (b *Blobs) OtherNode(ctx context.Context) model.NodeID { return b.sync.OtherUploadNode(ctx) }

// SilenceOf returns for how long another node hasn't responded to this node's probes, or 0 if no probe has failed.
func (b *Blobs) SilenceOf(id model.NodeID) time.Duration { return b.sync.PeerStats().Of(id).SilentFor }

// createIfHealthy creates the file for an upload. If the disk has a known fault, it returns that fault instead.
func (b *Blobs) createIfHealthy(repo oci.Repo, alg digest.Algorithm) (*blobsync.Upload, error) {
	if err := b.sync.Fault(); err != nil {
		return nil, err
	}
	return b.sync.Uploads.New(string(repo), alg)
}

// openUpload adapts an upload to limits.Holder. Its permit is never released explicitly: a finished upload reports
// limits.Ended, and the pool reclaims the permit when another upload needs it.
type openUpload struct{ *blobsync.Upload }

// End cancels the upload. Its client gets blobsync.ErrUploadUnknown and starts the blob again.
func (u openUpload) End() { _ = u.Cancel() }

// FindUpload returns the upload with the given ID. It returns blobsync.ErrUploadUnknown if this node has no such upload
// for the repository, or ErrUploadLost if a restart may be the reason.
func (b *Blobs) FindUpload(caller propose.Caller, repo oci.Repo, id string) (Upload, error) {
	file, err := b.sync.Uploads.Find(string(repo), id)
	if err != nil && b.sync.Uploads.PredatesRestart(id) {
		return Upload{}, ErrUploadLost
	}

	return Upload{blobs: b, repo: repo, file: file, isResult: caller.PushesResults(repo)}, err
}

// ID returns the upload's ID on this node.
func (u Upload) ID() string { return u.file.ID() }

// Size returns the number of bytes received.
func (u Upload) Size() int64 { return u.file.Size() }

// IsIdle reports whether the upload is still open, and no request is writing to it.
func (u Upload) IsIdle() bool {
	idle := u.file.Idle(time.Now())
	return idle >= 0 && idle != limits.Ended
}

// ReportSize is like Size, for a caller that tells the client where to continue.
func (u Upload) ReportSize() int64 { return u.file.ReportSize() }

// Cancel aborts the upload and deletes its data. It returns blobsync.ErrUploadUnknown if the upload has already ended.
func (u Upload) Cancel() error { return u.file.Cancel() }

// Append adds a chunk to the upload. If reading the chunk fails, the upload keeps the bytes that were read.
//
// Append returns blobsync.ErrOffset if the chunk doesn't start where the upload ends, blobsync.ErrUploadBusy if another
// request is still writing, or blobsync.ErrUploadUnknown if the upload has ended. If the upload doesn't fit, Append
// deletes its data, and returns fsm.ErrQuota, disk.ErrNoSpace or a *blobsync.TooLargeError.
func (u Upload) Append(ctx context.Context, chunk Chunk) error {
	if err := u.file.Lock(ctx, uploadLockTimeout); err != nil {
		return err
	}
	defer u.file.Unlock()

	if err := u.checkRoom(ctx, "", u.sizeAfter(chunk)); err != nil {
		return err
	}

	return u.append(ctx, chunk)
}

// append writes a chunk to the upload's file. The caller must hold the file's lock.
func (u Upload) append(ctx context.Context, chunk Chunk) error {
	if chunk.Content == nil {
		return nil
	}

	content := &quotaReader{Reader: chunk.Content, check: u.checkQuota}
	if _, err := u.file.Append(chunk.At, content); err != nil {
		return fmt.Errorf("append to an upload: %w", u.endIfFull(ctx, err))
	}
	return nil
}

// Commit appends the last chunk, verifies the digest, and links the finished blob to the repository. Meanwhile, it
// waits for another node to copy the blob; see blobsync.Sync.AwaitSecondCopy.
//
// A client that didn't receive the response can safely retry. For that reason, Commit ignores the cancellation of ctx
// once all bytes have arrived; otherwise the retry would append the same bytes again.
//
// In addition to the errors of Append, Commit can return blobsync.ErrDigestMismatch, blobsync.ErrLost,
// blobsync.ErrNodesFull, blobsync.ErrNoSecondCopy or ErrUploadLost.
func (u Upload) Commit(ctx context.Context, caller propose.Caller, d digest.Digest, last Chunk) error {
	if err := u.store(ctx, d, last); err != nil {
		return fmt.Errorf("commit %s: %w", d, err)
	}

	// On a retry, store doesn't read the chunk, so drain it here.
	if last.Content != nil {
		_, _ = io.Copy(io.Discard, last.Content)
	}

	copying, cancel := context.WithCancel(ctx)
	defer cancel()

	copied := make(chan error, 1)
	blob := model.Blob{Digest: d, Size: u.Size(), Origin: u.blobs.id}
	go func() { copied <- u.blobs.sync.AwaitSecondCopy(copying, u.file, blob) }()

	if err := u.link(ctx, caller, d); err != nil {
		cancel()
		<-copied
		return err
	}

	defer timing.Track(ctx, timing.Replicas)()
	return <-copied
}

// link adds the upload's stored blob to the repository.
func (u Upload) link(ctx context.Context, caller propose.Caller, d digest.Digest) error {
	cmd := fsm.LinkBlob{Repo: u.repo, Digest: d, Size: u.Size(), Origin: u.blobs.id}

	// A client that has timed out after sending a large layer finds it at its next attempt.
	err := u.blobs.link(late.Finish(ctx), caller, cmd)

	// Linked ends the file's protection from garbage collection. A blob that a quota has rejected must lose that
	// protection too, because it occupies disk space without counting toward any quota.
	if err == nil || errors.Is(err, fsm.ErrQuota) {
		u.file.Linked()
	}

	if err != nil {
		return fmt.Errorf("link %s: %w", d, err)
	}
	return nil
}

// store appends the last chunk, and turns the upload into a blob on the local disk.
func (u Upload) store(ctx context.Context, d digest.Digest, last Chunk) error {
	if err := u.file.Lock(ctx, uploadLockTimeout); err != nil {
		return err
	}
	defer u.file.Unlock()

	declared := u.sizeAfter(last)
	if err := u.checkRoom(ctx, d, declared); err != nil {
		return err
	}

	// A chunk with the wrong offset may be a retry. In that case the upload is already complete and matches the digest.
	err := u.append(ctx, last)
	wrongOffset := errors.Is(err, blobsync.ErrOffset)
	if err != nil && !wrongOffset {
		return err
	}

	// A stored blob would keep its space for a day, even if too few other nodes can take it.
	if u.Size() > declared && !wrongOffset {
		if err := u.checkRoom(ctx, d, u.Size()); err != nil {
			return err
		}
	}

	// The state machine also checks the quota for a new blob, but by then the file has already been stored.
	if _, err := u.blobs.state.Blob(u.repo, d); IsUnknown(err) {
		if err := u.checkQuota(); err != nil {
			return err
		}
	}

	endPhase := timing.Track(ctx, timing.Disk)
	err = u.file.Commit(d)
	endPhase()

	switch {
	case !errors.Is(err, blobsync.ErrDigestMismatch):
		return u.endIfFull(ctx, err)
	case u.file.MayLackStart.Load():
		_ = u.Cancel()
		return ErrUploadLost
	case wrongOffset:
		return blobsync.ErrOffset
	default:
		return err
	}
}

// checkQuota returns fsm.ErrQuota if the uploads on this node would exceed a quota. It then also cancels this upload,
// whose bytes would otherwise keep counting and make other uploads fail.
func (u Upload) checkQuota() error {
	if u.isResult && u.Size() <= v1.DescriptorEmptyJSON.Size {
		return nil // The mark of a failed scan needs the empty blob.
	}

	var uploaded int64 // the bytes under the last quota that was checked
	uploadedBytes := func(covers func(oci.Repo) bool) int64 {
		uploaded = u.blobs.sync.Uploads.Bytes(func(label string) bool { return covers(oci.Repo(label)) })
		return uploaded
	}

	err := u.blobs.state.CheckQuota(u.repo, u.isResult, uploadedBytes)
	if errors.Is(err, fsm.ErrQuota) {
		u.blobs.gate.noteQuotaRefusal(u.repo, uploaded)
		_ = u.Cancel()
	}
	return err
}

// quotaStep is how many bytes of an upload arrive between two checks of the quota.
const quotaStep = 512 << 10

// quotaReader checks the quota periodically while a chunk is being read. The state machine counts a blob only once it
// is linked to a repository, so without these checks unfinished uploads could fill the disk.
type quotaReader struct {
	io.Reader
	check func() error
	left  int // the number of bytes to read before the next check
}

func (q *quotaReader) Read(p []byte) (int, error) {
	if q.left <= 0 {
		if err := q.check(); err != nil {
			return 0, err
		}
		q.left = quotaStep
	}

	n, err := q.Reader.Read(p)
	q.left -= n
	return n, err
}
