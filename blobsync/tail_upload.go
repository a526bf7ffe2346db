package blobsync

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pier/blobsync/store"
	"pier/internal/cache"
	"pier/internal/model"
	"pier/internal/peerrpc"
	"pier/internal/wait"
)

const (
	// tailLease is how long a node keeps its copy of another node's upload after the last notice about that upload.
	tailLease = time.Minute

	// maxTailed limits how many uploads a node tails at a time. Each needs a connection and a buffer.
	maxTailed = 32

	// maxCommitted is how many committed uploads a node remembers, to recognize late notices about them.
	maxCommitted = 1024
)

// tailedUploads copies large uploads from other nodes while clients are still sending them. When such an upload is
// committed, this node's download of the blob starts from the copy, and has to fetch only the rest.
type tailedUploads struct {
	fetches *fetcher

	// These counters back the fields of the same names in the result of stats.
	open, bytes, kept, dropped atomic.Int64

	mu        sync.Mutex
	all       map[string]*tailedUpload    // keyed by the upload's name
	committed cache.LRU[string, struct{}] // the names of recently committed uploads
}

// TailStats describes the large uploads that this node has copied from other nodes while clients were still sending
// them. The totals cover the time since this node started.
type TailStats struct {
	Open    int64 // the number of uploads that are being copied now
	Bytes   int64 // the bytes received in this way, which Stats.FetchedBytes also includes
	Kept    int64 // the number of copies that became the beginning of a blob's download
	Dropped int64 // the number of copies that were deleted unused
}

// tailedUpload is an upload on another node that this node is copying.
type tailedUpload struct {
	file    *store.TailedFile
	lease   *time.Timer        // calls end when the notices stop coming
	end     context.CancelFunc // stops copying, and deletes the copy
	stop    context.CancelFunc // stops copying, but keeps the copy
	stopped chan struct{}      // closed after the last write to file
	using   sync.Mutex         // keeps file from being closed while a download adopts it

	// tailedUploads.mu guards these fields.
	notice    uploadNotice       // the latest notice from the upload's origin
	reconnect context.CancelFunc // cancels the current request, so that a new one is sent to notice.From
	failed    bool               // whether the store has refused a write or deleted the copy
}

func (t *tailedUploads) stats() TailStats {
	return TailStats{
		Open:    t.open.Load(),
		Bytes:   t.bytes.Load(),
		Kept:    t.kept.Load(),
		Dropped: t.dropped.Load(),
	}
}

// handle acts on a notice from an upload's origin. It returns an error if this node can't tail the upload.
func (t *tailedUploads) handle(notice uploadNotice) error {
	t.mu.Lock()
	defer t.mu.Unlock()

	// Notices may arrive out of order, so ignore any that come after the notice of the commit.
	if t.committed.Contains(notice.Name) {
		return nil
	}

	committed := notice.Digest != ""
	if committed {
		t.committed.Add(notice.Name, struct{}{})
	}

	u := t.all[notice.Name]
	if u == nil {
		if notice.Open {
			return t.start(notice)
		}
		return nil
	}

	if notice.Open {
		return u.renew(notice)
	}

	if !committed || u.failed {
		u.end()
		return nil
	}

	u.notice = notice
	u.stop()

	return nil
}

// renew acts on a notice that the upload is still in progress. The caller must hold tailedUploads.mu.
func (u *tailedUpload) renew(notice uploadNotice) error {
	// Restart the expiry timer even after a failure. If the upload were forgotten, the next notice would start another
	// copy.
	u.lease.Reset(tailLease)
	if u.failed {
		return errRefused
	}

	if notice.From != u.notice.From {
		u.reconnect()
	}
	u.notice = notice

	return nil
}

// start begins to tail an upload. The caller must hold t.mu.
func (t *tailedUploads) start(notice uploadNotice) error {
	if len(t.all) >= maxTailed || t.fetches.leaving.Load() || t.fetches.LowOnSpace() {
		return errRefused
	}

	file, err := t.fetches.store.Tailed.New(notice.UploadState)
	if err != nil {
		return err
	}

	lifetime, end := context.WithCancel(context.Background())
	copying, stop := context.WithCancel(lifetime)
	u := &tailedUpload{
		file:      file,
		lease:     time.AfterFunc(tailLease, end),
		end:       end,
		stop:      stop,
		stopped:   make(chan struct{}),
		notice:    notice,
		reconnect: func() {},
	}

	started := t.fetches.spawn(func(ctx context.Context) {
		unregister := context.AfterFunc(ctx, end)
		defer unregister()

		blob, committed := t.copy(copying, u)
		if committed {
			t.finish(ctx, blob)
		} else {
			<-lifetime.Done()
		}

		t.remove(u)
	})
	if !started {
		end()
		u.lease.Stop()
		return errors.Join(errRefused, file.Close())
	}

	t.all[notice.Name] = u
	t.open.Add(1)

	return nil
}

// copy receives an upload's data, reconnecting as needed, until ctx ends or this disk refuses a write. If the origin
// has reported by then that the upload is committed, copy returns the resulting blob.
func (t *tailedUploads) copy(ctx context.Context, u *tailedUpload) (blob model.Blob, committed bool) {
	defer close(u.stopped)

	failed := false
	buf := make([]byte, copyBuffer)
	for ctx.Err() == nil {
		if err := t.receive(ctx, u, buf); err != nil {
			t.fetches.cfg.Logger.Warn("can't replicate an upload in progress; the push may take longer", "err", err)
			u.file.Remove()
			failed = true
			break
		}

		_ = wait.Sleep(ctx, minBackoff)
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	u.failed = failed
	blob = model.Blob{Digest: u.notice.Digest, Size: u.notice.Size, Origin: u.notice.Origin}

	return blob, blob.Digest != ""
}

// receive sends one request for the rest of an upload, and appends the response to the copy. It returns only local
// errors. If the network or the other node fails, it returns nil, so that the caller retries.
func (t *tailedUploads) receive(ctx context.Context, u *tailedUpload, buf []byte) error {
	requestCtx, idle := wait.WithStallTimer(ctx, idleTimeout, errIdle)
	defer idle.Close()

	t.mu.Lock()
	url := fmt.Sprintf("http://%s/blobs/uploads/%s?offset=%d", u.notice.From, u.notice.Name, u.file.Size())
	u.reconnect = idle.Close
	t.mu.Unlock()

	req, err := http.NewRequestWithContext(requestCtx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	req.Close = true // This gives the request a dedicated connection.

	resp, err := t.fetches.peers.Transport().RoundTrip(req)
	if err != nil {
		return nil
	}
	defer func() { _ = resp.Body.Close() }()

	if resp.StatusCode != http.StatusOK {
		return nil
	}

	return t.appendBody(ctx, u.file, idle.Watch(resp.Body), buf)
}

// appendBody appends body to file until reading fails or ctx ends, and returns only write errors.
func (t *tailedUploads) appendBody(ctx context.Context, file *store.TailedFile, body io.Reader, buf []byte) error {
	limit := t.fetches.limit

	for {
		// Read only up to the next multiple of the buffer size, because aligned writes are faster.
		chunk := buf[file.Size()%copyBuffer:]
		n, readErr := body.Read(chunk)

		t.fetches.received.Add(int64(n))
		t.bytes.Add(int64(n))

		more := readErr == nil
		if more && limit != nil {
			more = limit.WaitN(ctx, n) == nil
		}

		if _, err := file.Write(chunk[:n]); err != nil {
			return err
		}
		if !more {
			return nil
		}
	}
}

// finish downloads the rest of a committed upload. It does so even if this node isn't one of the blob's holders,
// because the push can count the replica toward its quorum.
func (t *tailedUploads) finish(ctx context.Context, b model.Blob) {
	err := t.fetches.fetch(ctx, b, func() {})
	if err != nil && ctx.Err() == nil {
		t.fetches.dropUnwanted()
	}
}

// remove forgets a tailed upload, and deletes its copy unless a download has taken the file over.
func (t *tailedUploads) remove(u *tailedUpload) {
	u.end()
	u.lease.Stop()

	u.using.Lock()
	if u.file.Adopted() {
		t.kept.Add(1)
	} else {
		t.dropped.Add(1)
	}
	_ = u.file.Close()
	u.using.Unlock()

	t.mu.Lock()
	defer t.mu.Unlock()

	delete(t.all, u.notice.Name)
	t.open.Add(-1)
}

// continueDownload gives a new download a head start if this node has tailed the blob's upload. It hands the copy over
// to the download, and tries to fetch the rest. If that fails, the caller continues with the usual suppliers.
func (t *tailedUploads) continueDownload(ctx context.Context, d *download) {
	for _, u := range t.candidates(ctx, d.blob) {
		if adopted := u.handOver(d); !adopted {
			continue
		}
		if err := d.partial.Resume(ctx); err != nil {
			continue
		}

		// Ask the origin, because the other nodes may have only just started their downloads. With a pace, the
		// download leaves an origin that becomes unusable.
		if d.remaining() > 0 {
			_ = t.fetches.receiveFrom(ctx, d, supplier{id: d.blob.Origin, pace: pace{delay: idleTimeout}})
		}
	}
}

// handOver stops tailing the upload, offers its copy to a download, and reports whether the download took it.
func (u *tailedUpload) handOver(d *download) bool {
	u.stop()
	<-u.stopped

	u.using.Lock()
	adopted := d.partial.Adopt(u.file)
	u.using.Unlock()

	u.end()
	return adopted
}

// candidates returns the tailed uploads that have become the blob b.
func (t *tailedUploads) candidates(ctx context.Context, b model.Blob) []*tailedUpload {
	if b.Size < t.fetches.minTailedSize() {
		return nil
	}

	t.mu.Lock()
	uploads := slices.Collect(maps.Values(t.all))
	t.mu.Unlock()

	// A client sends several layers at once, so the origin is asked about all of them in one round trip.
	matches := make([]*tailedUpload, len(uploads))
	peerrpc.Each(uploads, func(i int, u *tailedUpload) {
		if t.hasBecome(ctx, u, b) {
			matches[i] = u
		}
	})

	return slices.DeleteFunc(matches, func(u *tailedUpload) bool { return u == nil })
}

// hasBecome reports whether a tailed upload has become the blob b.
func (t *tailedUploads) hasBecome(ctx context.Context, u *tailedUpload, b model.Blob) bool {
	t.mu.Lock()
	notice := u.notice
	t.mu.Unlock()

	// The file's own hash identifies a complete copy even if the origin has died.
	if notice.Digest == b.Digest || u.file.Matches(b.Digest) {
		return true
	}
	if notice.Digest != "" || notice.Origin != b.Origin || u.file.Size() > b.Size {
		return false
	}

	// This node may hear of the blob from the Raft log or from a push before the notice of the commit arrives, so ask the
	// origin. Only a large layer's copy is worth waiting for an origin that may be hanging.
	timeout := noticeTimeout
	if b.Size < t.fetches.cfg.LargeLayer {
		timeout = 2 * t.fetches.cfg.PeerStats.Of(b.Origin).HedgeDelay()
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	var state store.UploadState
	err := t.fetches.rpc().Call(ctx, b.Origin, "uploads/state", notice.Name, &state)
	return err == nil && state.Digest == b.Digest
}

// spawn runs fn in a goroutine that Sync.Run waits for, with a context that ends when the node stops. It returns false,
// without calling fn, if the node isn't running.
func (f *fetcher) spawn(fn func(context.Context)) bool {
	f.mu.Lock()
	defer f.mu.Unlock()

	ctx := f.running
	if ctx == nil || ctx.Err() != nil {
		return false
	}

	f.work.Go(func() { fn(ctx) })
	return true
}
