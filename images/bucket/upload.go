package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/blobsync/placement"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/peerrpc"
	"pier/internal/s3"
	"pier/internal/wait"
)

const (
	// laneLength is how many uploads of each lane can begin between two steps.
	laneLength = 4096
	// largeBlob is the size above which a blob would hold up others for too long.
	largeBlob = 256 << 20
	// chunkSize divides model.PieceSize, and fits the burst of the rate limit.
	chunkSize = 256 << 10

	// maxQueue is how many blobs a node takes from the state at a time, when it has to look at all of them.
	maxQueue = 20_000
	// batchDelay is how long a finished upload waits for others to share its command.
	batchDelay = 200 * time.Millisecond

	// Other nodes step in once the first holder has had stepInDelay, and the time to send the blob at slowUpload bytes
	// per second. They leave a running upload alone, unless it has read nothing for stallTimeout.
	stallTimeout = 2 * time.Minute
	stepInDelay  = 10 * time.Second
	slowUpload   = 4 << 20
)

// uploader sends this node's files to the bucket. It stores nothing, because the state says which blobs lack an object.
type uploader struct {
	*session
	lanes    []lane
	finished chan fsm.Uploaded

	// Only step uses the following fields.
	queue map[digest.Digest]*queued

	index     uint64 // the log index up to which new blobs are queued
	placement string // the fingerprint of the layout for which the older blobs are queued
	// While isWalking, the blobs after cursor have yet to be examined.
	isWalking bool
	cursor    digest.Digest
}

// lane has its own workers for blobs of up to maxSize bytes, so that small blobs never wait for large ones.
type lane struct {
	maxSize int64
	workers int
	due     chan *queued
}

// queued is a blob that waits for its upload.
type queued struct {
	model.Blob
	since time.Time

	fault   fault        // of the last attempt
	retryAt atomic.Int64 // in Unix seconds
	// unread is an upload whose object couldn't be read back yet, or nil.
	unread atomic.Pointer[fsm.Uploaded]
}

// runUploader uploads blobs until ctx ends.
func (s *session) runUploader(ctx context.Context) {
	u := &uploader{
		session:  s,
		queue:    map[digest.Digest]*queued{},
		finished: make(chan fsm.Uploaded, fsm.ObjectBatch),
		lanes: []lane{
			{1 << 20, 16, make(chan *queued, laneLength)},
			{largeBlob, 4, make(chan *queued, laneLength)},
			{math.MaxInt64, 2, make(chan *queued, laneLength)},
		},
	}

	var recording, sending sync.WaitGroup
	recording.Go(func() { u.storeObjects(ctx) })
	for _, lane := range u.lanes {
		for range lane.workers {
			sending.Go(func() { u.work(ctx, lane.due) })
		}
	}

	// The steps don't back off, because one blob's failure must not delay the others.
	s.repeat(ctx, &s.uploadFault, time.Second, u.step)

	sending.Wait()
	close(u.finished)
	recording.Wait()
}

func patienceFor(bytes int64) time.Duration {
	return stepInDelay + time.Duration(bytes/slowUpload)*time.Second
}

// step schedules the blobs for which it is this node's turn, and doesn't wait for their uploads. It returns the error
// of a blob whose last upload has failed, if there is one.
func (u *uploader) step(ctx context.Context) error {
	layout := u.Blobs.Layout()
	if err := u.refill(layout); err != nil || !u.isHealthy() {
		return err
	}

	// The order of a map is random, so a node that steps in rarely picks the blob that the first holder is sending.
	var own, overdue []*queued
	var oldest int64
	var failure error

	for d, blob := range u.queue {
		if !u.isWaiting(d) {
			delete(u.queue, d)
			continue
		}
		oldest = min(cmp.Or(oldest, math.MaxInt64), blob.since.Unix())
		failure = cmp.Or(failure, blob.fault.get())

		live := slices.DeleteFunc(layout.Holders(d), func(id model.NodeID) bool { return !layout.Node(id).Up })
		rank := slices.Index(append(live, u.cfg.ID), u.cfg.ID)

		_, isRunning := u.uploading.Load(d)

		switch {
		case isRunning:
		case time.Since(blob.since) < time.Duration(min(rank, 2))*patienceFor(blob.Size) || !u.Blobs.Has(blob.Blob):
		case rank == 0:
			own = append(own, blob)
		default:
			overdue = append(overdue, blob)
		}
	}
	u.oldestUpload.Store(oldest)

	u.schedule(ctx, append(own, overdue...))
	return failure
}

// isWaiting reports whether a blob still exists, and has no stored object.
func (s *session) isWaiting(d digest.Digest) bool {
	_, err := s.cfg.State.BlobByDigest(d)
	return !errors.Is(err, fsm.ErrBlobUnknown) && !s.ObjectState(d).IsStored()
}

// refill queues the new blobs, and some older ones after a start or a change of the nodes.
func (u *uploader) refill(layout *placement.Layout) error {
	add := func(b model.Blob) {
		_, isQueued := u.queue[b.Digest]
		if !isQueued && u.isWaiting(b.Digest) && (layout.Holds(u.cfg.ID, b.Digest) || u.Blobs.Has(b)) {
			u.queue[b.Digest] = &queued{Blob: b, since: time.Now()}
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

// schedule replaces the contents of the lanes with those of the blobs that no node is sending.
func (u *uploader) schedule(ctx context.Context, blobs []*queued) {
	// Without a quorum, the uploads couldn't be recorded, which is no fault of the bucket.
	if len(blobs) == 0 || u.cfg.Log.Current(ctx) != nil {
		return
	}

	var running []digest.Digest
	if slices.ContainsFunc(blobs, func(b *queued) bool { return time.Since(b.since) >= stepInDelay }) {
		running = u.clusterUploads(ctx)
	}

	for _, lane := range u.lanes {
		for range len(lane.due) {
			select {
			case <-lane.due:
			default: // A worker was faster.
			}
		}
	}

	for _, blob := range blobs {
		i := slices.IndexFunc(u.lanes, func(l lane) bool { return blob.Size <= l.maxSize })
		if due := u.lanes[i].due; len(due) < laneLength && !slices.Contains(running, blob.Digest) {
			due <- blob
		}
	}
}

// work uploads one blob of a lane after another until ctx ends.
func (u *uploader) work(ctx context.Context, due <-chan *queued) {
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case blob := <-due:
			u.attempt(ctx, blob)
		}
	}
}

// attempt uploads a blob, unless that has become needless or has failed a moment ago. After a failure, the blob backs
// off, and so does the worker, in case the bucket refuses everything.
func (u *uploader) attempt(ctx context.Context, blob *queued) {
	if time.Now().Unix() < blob.retryAt.Load() || !u.isHealthy() || !u.isWaiting(blob.Digest) {
		return
	}
	if _, isRunning := u.uploading.LoadOrStore(blob.Digest, time.Now()); isRunning {
		return
	}

	uploaded, err := u.uploadAndRead(ctx, blob)
	if err == nil {
		u.finished <- uploaded
		return
	}

	blob.fault.Store(new(fmt.Errorf("upload %s: %w", blob.Digest, err)))
	blob.retryAt.Store(time.Now().Add(min(time.Since(blob.since), maxRetryPause)).Unix())
	u.uploading.Delete(blob.Digest)

	u.requestCheck()
	_ = wait.Sleep(ctx, retryPause)
}

// ownUploads returns the blobs that this node is sending, without those that are stuck.
func (s *session) ownUploads() (running []digest.Digest) {
	for d, lastRead := range s.uploading.Range {
		if s.isHealthy() && time.Since(lastRead.(time.Time)) < stallTimeout {
			running = append(running, d.(digest.Digest))
		}
	}
	return running
}

// clusterUploads returns the blobs that any node is sending. A node that doesn't answer in time counts as idle.
func (s *session) clusterUploads(ctx context.Context) []digest.Digest {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	var peers []model.NodeID
	for _, node := range s.Blobs.Layout().Nodes() {
		if node.Up && node.ID != s.cfg.ID {
			peers = append(peers, node.ID)
		}
	}

	running := s.ownUploads()
	for _, report := range peerrpc.CallAll[Report](ctx, s.cfg.Peers, peers, "/bucket") {
		running = append(running, report.Uploading...)
	}
	return running
}

// storeObjects proposes the finished uploads in batches. It retries until the session ends, which is safe (rule 2).
func (u *uploader) storeObjects(ctx context.Context) {
	for first := range u.finished {
		_ = wait.Sleep(ctx, batchDelay)

		batch := fsm.StoreObjects{Uploads: []fsm.Uploaded{first}}
		for range len(u.finished) {
			batch.Uploads = append(batch.Uploads, <-u.finished)
		}

		_ = wait.Retry(ctx, time.Second, func() bool { return u.propose(ctx, batch) == nil })

		// A follower that hasn't applied the command yet would send the blobs again.
		_ = u.cfg.Log.Current(ctx)
		for _, upload := range batch.Uploads {
			u.uploading.Delete(upload.Object.Key.Digest())
		}
	}
}

// uploadAndRead returns an upload whose object can be read. After a failed read, the next call repeats only that read.
// A store that refuses all reads, as B2 does above its download cap, would otherwise fill up with copies.
func (u *uploader) uploadAndRead(ctx context.Context, blob *queued) (fsm.Uploaded, error) {
	uploaded := blob.unread.Swap(nil)
	if uploaded == nil {
		sent, err := u.upload(ctx, blob.Blob)
		if err != nil {
			return fsm.Uploaded{}, err
		}
		uploaded = &sent
	}

	err := u.readLastByte(ctx, uploaded.Object)
	if isLost := errors.Is(err, fs.ErrNotExist) || s3.IsArchived(err); err != nil && !isLost {
		blob.unread.Store(uploaded)
	}
	return *uploaded, err
}

// upload sends a blob under a new key (rule 1). The object appears only if the bytes match the digest.
func (u *uploader) upload(ctx context.Context, blob model.Blob) (fsm.Uploaded, error) {
	began := u.cfg.State.AppliedIndex()
	object := fsm.Object{Key: model.NewObjectKey(blob.Digest), Size: blob.Size}

	file, err := u.Blobs.Open(ctx, blob, blobsync.WantParts())
	if err != nil {
		return fsm.Uploaded{}, err
	}
	defer func() { _ = file.Close() }()

	source := &sharedReader{reader: file, onRead: func() {
		// A late read must not bring back the entry of an upload that has ended.
		previous, _ := u.uploading.Load(blob.Digest)
		u.uploading.CompareAndSwap(blob.Digest, previous, time.Now())
	}}
	err = u.folder.Upload(ctx, string(object.Key), blob.Size, source, func(w io.Writer) (err error) {
		object.Checksums, err = u.copyVerified(ctx, w, source, blob)
		return err
	})
	if err != nil {
		return fsm.Uploaded{}, err
	}

	return fsm.Uploaded{Object: object, Began: began}, nil
}

// sharedReader lets the requests for several parts read one file.
type sharedReader struct {
	mu     sync.Mutex
	reader io.ReadSeeker
	onRead func()
}

func (s *sharedReader) ReadAt(p []byte, offset int64) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.onRead()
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
		return nil, errors.New("this node's file is damaged; run `pier storage scrub --now`")
	}
	return checksums, nil
}
