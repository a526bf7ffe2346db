package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"pier/blobsync/placement"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/s3"
	"pier/internal/wait"
)

const (
	// uploadWindow limits the bytes of the requests that run at once, and maxUploads their number.
	uploadWindow = 4 * s3.StreamedPart
	maxUploads   = 16
	// chunkSize divides model.PieceSize, and fits the burst of the rate limit.
	chunkSize = 256 << 10

	// maxQueue is how many blobs a node takes from the state at a time, when it has to look at all of them.
	maxQueue = 20_000
	// batchDelay is how long a finished upload waits for others to share its command.
	batchDelay = 200 * time.Millisecond

	// Other nodes step in once the first holder has had stepInDelay, and the time to send the blob at slowUpload bytes
	// per second.
	stepInDelay = 10 * time.Second
	slowUpload  = 4 << 20
)

// uploader sends this node's files to the bucket. It stores nothing, because the state says which blobs lack an object.
type uploader struct {
	*session
	queue  map[digest.Digest]queued
	window *semaphore.Weighted

	index     uint64 // the log index up to which new blobs are queued
	placement string // the fingerprint of the layout for which the older blobs are queued
	// While isWalking, the blobs after cursor have yet to be examined.
	isWalking bool
	cursor    digest.Digest
}

type queued struct {
	model.Blob
	since time.Time
}

func newUploader(s *session) *uploader {
	return &uploader{session: s, queue: map[digest.Digest]queued{}, window: semaphore.NewWeighted(uploadWindow)}
}

func patienceFor(bytes int64) time.Duration {
	return stepInDelay + time.Duration(bytes/slowUpload)*time.Second
}

// step uploads the blobs for which it is this node's turn.
func (u *uploader) step(ctx context.Context) error {
	layout := u.Blobs.Layout()
	if err := u.refill(layout); err != nil || !u.isHealthy() {
		return err
	}

	// The order of a map is random, so a node that steps in rarely picks the blob that the first holder is sending.
	var own, overdue []model.Blob
	var oldest int64

	for d, blob := range u.queue {
		if !u.isWaiting(d) {
			delete(u.queue, d)
			continue
		}
		oldest = min(cmp.Or(oldest, math.MaxInt64), blob.since.Unix())

		live := slices.DeleteFunc(layout.Holders(d), func(id model.NodeID) bool { return !layout.Node(id).Up })
		rank := slices.Index(append(live, u.cfg.ID), u.cfg.ID)

		switch {
		case time.Since(blob.since) < time.Duration(min(rank, 2))*patienceFor(blob.Size) || !u.Blobs.Has(blob.Blob):
		case rank == 0:
			own = append(own, blob.Blob)
		default:
			overdue = append(overdue, blob.Blob)
		}
	}
	u.oldestUpload.Store(oldest)

	return u.uploadAll(ctx, append(own, overdue...))
}

func (u *uploader) isWaiting(d digest.Digest) bool {
	_, err := u.cfg.State.BlobByDigest(d)
	return !errors.Is(err, fsm.ErrBlobUnknown) && !u.ObjectState(d).IsStored()
}

// refill queues the new blobs, and some older ones after a start or a change of the nodes.
func (u *uploader) refill(layout *placement.Layout) error {
	add := func(b model.Blob) {
		_, isQueued := u.queue[b.Digest]
		if !isQueued && u.isWaiting(b.Digest) && (layout.Holds(u.cfg.ID, b.Digest) || u.Blobs.Has(b)) {
			u.queue[b.Digest] = queued{Blob: b, since: time.Now()}
			u.oldestUpload.CompareAndSwap(0, time.Now().Unix())
		}
	}

	recent, index, isComplete := u.cfg.State.Uploads(u.index)
	for _, b := range recent {
		add(b)
	}
	u.index = index

	if fingerprint := layout.Fingerprint(); !isComplete || fingerprint != u.placement {
		u.placement = fingerprint
		u.isWalking = true
		u.cursor = ""
	}
	if !u.isWalking {
		return nil
	}

	for b, err := range u.cfg.State.BlobsOutsideBucket(u.cursor) {
		if err != nil || len(u.queue) >= maxQueue {
			return err
		}

		add(b)
		u.cursor = b.Digest
	}

	u.isWalking = false
	return nil
}

// uploadAll begins no further upload after a failure, but lets the running ones finish.
func (u *uploader) uploadAll(ctx context.Context, blobs []model.Blob) error {
	if len(blobs) == 0 {
		return nil
	}
	if err := u.cfg.Log.Current(ctx); err != nil {
		return nil // The uploads couldn't be recorded, which is no fault of the bucket.
	}

	uploads, untilFailure := errgroup.WithContext(ctx)
	uploads.SetLimit(maxUploads)

	finished := make(chan fsm.Uploaded, fsm.ObjectBatch)
	var recording sync.WaitGroup
	recording.Go(func() { u.storeObjects(ctx, finished) })
	defer recording.Wait()
	defer close(finished)

	for _, blob := range blobs {
		share := min(blob.Size, s3.StreamedPart)
		if err := u.window.Acquire(untilFailure, share); err != nil {
			break
		}

		uploads.Go(func() error {
			defer u.window.Release(share)
			if !u.isWaiting(blob.Digest) {
				return nil
			}

			uploaded, err := u.upload(ctx, blob)
			if err != nil {
				return fmt.Errorf("upload %s: %w", blob.Digest, err)
			}

			finished <- uploaded
			return nil
		})
	}

	return uploads.Wait()
}

// storeObjects proposes the finished uploads in batches. It retries until the session ends, which is safe (rule 2).
func (u *uploader) storeObjects(ctx context.Context, finished <-chan fsm.Uploaded) {
	for first := range finished {
		_ = wait.Sleep(ctx, batchDelay)

		batch := fsm.StoreObjects{Uploads: []fsm.Uploaded{first}}
		for range len(finished) {
			batch.Uploads = append(batch.Uploads, <-finished)
		}

		_ = wait.Retry(ctx, time.Second, func() bool { return u.propose(ctx, batch) == nil })
	}
}

// upload sends a blob under a new key (rule 1). The object appears only if the bytes match the digest.
func (u *uploader) upload(ctx context.Context, blob model.Blob) (fsm.Uploaded, error) {
	began := u.cfg.State.AppliedIndex()
	object := fsm.Object{Key: model.NewObjectKey(blob.Digest), Size: blob.Size}

	file, err := u.Blobs.Open(ctx, blob, true)
	if err != nil {
		return fsm.Uploaded{}, err
	}
	defer func() { _ = file.Close() }()

	source := &sharedReader{reader: file}
	err = u.folder.Upload(ctx, string(object.Key), blob.Size, source, func(w io.Writer) (err error) {
		object.Checksums, err = u.copyVerified(ctx, w, source, blob)
		return err
	})
	if err != nil {
		return fsm.Uploaded{}, err
	}

	return fsm.Uploaded{Object: object, Began: began}, u.readLastByte(ctx, object)
}

// sharedReader needs its lock because the HTTP transport may go on reading the body of a request that has failed.
type sharedReader struct {
	mu     sync.Mutex
	reader io.ReadSeeker
}

func (s *sharedReader) ReadAt(p []byte, offset int64) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if _, err := s.reader.Seek(offset, io.SeekStart); err != nil {
		return 0, err
	}
	return io.ReadFull(s.reader, p)
}

// copyVerified writes a blob to w, and returns the checksums of its pieces.
func (u *uploader) copyVerified(
	ctx context.Context, w io.Writer, file io.ReaderAt, blob model.Blob,
) (checksums []byte, err error) {
	whole := blob.Digest.Verifier()
	piece := crc32.New(castagnoli)
	out := io.MultiWriter(w, whole, piece)
	buffer := make([]byte, min(blob.Size, chunkSize))

	for offset := int64(0); offset < blob.Size; {
		chunk := buffer[:min(chunkSize, blob.Size-offset)]
		if _, err := file.ReadAt(chunk, offset); err != nil {
			return nil, err
		}
		if u.limit != nil {
			_ = u.limit.WaitN(ctx, len(chunk)) // If ctx has ended, so will the upload.
		}
		if _, err := out.Write(chunk); err != nil {
			return nil, err
		}

		u.sent.Add(int64(len(chunk)))
		offset += int64(len(chunk))
		if offset%model.PieceSize == 0 || offset == blob.Size {
			checksums = piece.Sum(checksums)
			piece.Reset()
		}
	}

	if !whole.Verified() {
		return nil, errors.New("this node's file is damaged; run `pier scrub --now`")
	}
	return checksums, nil
}
