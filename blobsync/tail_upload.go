package blobsync

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pier/blobsync/store"
	"pier/internal/model"
	"pier/internal/wait"
)

const (
	// tailLease is how long a follower keeps its copy without a notice from the origin.
	tailLease = time.Minute
	// maxTailed is how many uploads a node follows at a time. Each takes a connection and a buffer.
	maxTailed = 32
)

// tailedUploads copies large uploads to other nodes while they arrive. When such an upload becomes a blob, the blob's
// download continues with the copy.
type tailedUploads struct {
	fetches *fetcher
	// dropUnwanted removes unfinished downloads that this node doesn't need.
	dropUnwanted               func()
	open, bytes, kept, dropped atomic.Int64 // see FollowStats

	mu  sync.Mutex
	all map[string]*tailedUpload // by name
}

// FollowStats are numbers about the uploads to other nodes that this node has followed since it started.
type FollowStats struct {
	Open  int64 // uploads that it follows now
	Bytes int64 // received before their commit; FetchedBytes includes them
	// Kept counts the copies that a download has continued, and Dropped those that were removed.
	Kept, Dropped int64
}

// tailedUpload is an upload that this node follows.
type tailedUpload struct {
	file    *store.TailedFile
	lease   *time.Timer
	end     context.CancelFunc // removes the copy
	stop    context.CancelFunc // ends the copying, and keeps the copy
	stopped chan struct{}      // closed after the last write to file
	using   sync.Mutex         // held while a download looks at file, and while file is closed

	// tailedUploads.mu guards these fields.
	notice    uploadNotice
	reconnect context.CancelFunc // ends the request to notice.From
	failed    bool               // this disk has refused or removed the copy
}

func (fs *tailedUploads) stats() FollowStats {
	return FollowStats{Open: fs.open.Load(), Bytes: fs.bytes.Load(), Kept: fs.kept.Load(), Dropped: fs.dropped.Load()}
}

// handle acts on a notice from an upload's origin. It returns an error if this node can't follow the upload.
func (fs *tailedUploads) handle(n uploadNotice) error {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	u := fs.all[n.Name]
	switch {
	case u == nil && n.Open:
		return fs.start(n)
	case u == nil || u.notice.Digest != "": // notices may overtake each other
	case !n.Open && (n.Digest == "" || u.failed):
		u.end()
	case u.failed:
		u.lease.Reset(tailLease) // so that the next notice doesn't start another copy
		return errRefused
	case n.Open:
		if n.From != u.notice.From {
			u.reconnect()
		}
		u.notice = n
		u.lease.Reset(tailLease)
	default:
		u.notice = n
		u.stop()
	}
	return nil
}

// start begins to follow an upload. The caller holds mu.
func (fs *tailedUploads) start(n uploadNotice) error {
	if len(fs.all) >= maxTailed || fs.fetches.leaving.Load() || fs.fetches.LacksRoom() {
		return errRefused
	}
	file, err := fs.fetches.store.Tailed.New(n.UploadState)
	if err != nil {
		return err
	}
	kept, end := context.WithCancel(context.Background())
	copying, stop := context.WithCancel(kept)
	u := &tailedUpload{
		file: file, lease: time.AfterFunc(tailLease, end), end: end, stop: stop, stopped: make(chan struct{}),
		notice: n, reconnect: func() {},
	}
	started := fs.fetches.spawn(func(ctx context.Context) {
		defer context.AfterFunc(ctx, end)()
		if b, committed := fs.copy(copying, u); committed {
			fs.finish(ctx, b)
		} else {
			<-kept.Done()
		}
		fs.remove(u)
	})
	if !started {
		end()
		u.lease.Stop()
		return errors.Join(errRefused, file.Close())
	}
	fs.all[n.Name] = u
	fs.open.Add(1)
	return nil
}

// copy receives an upload's bytes until ctx ends or this disk refuses them. It returns the blob if the origin has
// reported the commit.
func (fs *tailedUploads) copy(ctx context.Context, u *tailedUpload) (b model.Blob, committed bool) {
	defer close(u.stopped)
	var err error
	buf := make([]byte, copyBuffer)
	for err == nil && ctx.Err() == nil {
		if err = fs.receive(ctx, u, buf); err == nil {
			_ = wait.Sleep(ctx, minBackoff)
		}
	}
	if err != nil {
		fs.fetches.cfg.Logger.Warn("can't copy a large upload while it arrives; its push may take longer", "err", err)
		u.file.Remove()
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	u.failed = err != nil
	return model.Blob{Digest: u.notice.Digest, Size: u.notice.Size, Origin: u.notice.Origin}, u.notice.Digest != ""
}

// receive appends the bytes that one request brings. It returns only the errors of this disk.
func (fs *tailedUploads) receive(ctx context.Context, u *tailedUpload, buf []byte) error {
	f := fs.fetches
	request, cancel := context.WithCancel(ctx)
	defer cancel()
	fs.mu.Lock()
	url := fmt.Sprintf("http://%s/blobs/uploads/%s?offset=%d", u.notice.From, u.notice.Name, u.file.Size())
	u.reconnect = cancel
	fs.mu.Unlock()
	idle := time.AfterFunc(idleTimeout, cancel)
	defer idle.Stop()
	req, err := http.NewRequestWithContext(request, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	req.Close = true // the request gets its own connection
	resp, err := f.peers.Transport().RoundTrip(req)
	if err != nil {
		return nil
	}
	defer func() { _ = resp.Body.Close() }()
	for more := resp.StatusCode == http.StatusOK; more; {
		idle.Reset(idleTimeout)
		n, err := resp.Body.Read(buf[u.file.Size()%copyBuffer:]) // aligned writes are faster
		idle.Stop()
		f.received.Add(int64(n))
		fs.bytes.Add(int64(n))
		more = err == nil && (f.limit == nil || f.limit.WaitN(ctx, n) == nil)
		if _, err := u.file.Write(buf[u.file.Size()%copyBuffer:][:n]); err != nil {
			return err
		}
	}
	return nil
}

// finish downloads the rest of a committed upload, also if this node needn't hold the blob: a push counts the copy.
func (fs *tailedUploads) finish(ctx context.Context, b model.Blob) {
	if err := fs.fetches.fetch(ctx, b, func() {}); err != nil && ctx.Err() == nil {
		fs.dropUnwanted()
	}
}

// remove removes the copy, unless a download has adopted it.
func (fs *tailedUploads) remove(u *tailedUpload) {
	u.end()
	u.lease.Stop()
	u.using.Lock()
	if u.file.Adopted() {
		fs.kept.Add(1)
	} else {
		fs.dropped.Add(1)
	}
	_ = u.file.Close()
	u.using.Unlock()
	fs.mu.Lock()
	defer fs.mu.Unlock()
	delete(fs.all, u.notice.Name)
	fs.open.Add(-1)
}

// continueDownload gives a new download the copy of the blob's upload, if this node has followed it. Then it gets the
// rest from the origin, since other nodes may have only just begun. After a failure, the caller tries other nodes.
func (fs *tailedUploads) continueDownload(ctx context.Context, d *download) {
	for _, u := range fs.candidates(ctx, d.blob) {
		u.stop()
		<-u.stopped
		u.using.Lock()
		adopted := d.partial.Adopt(u.file)
		u.using.Unlock()
		if u.end(); adopted && d.partial.Resume(ctx) == nil && d.partial.Size() < d.blob.Size {
			_, _ = fs.fetches.receiveFrom(ctx, d, supplier{id: d.blob.Origin}, 0)
		}
	}
}

// candidates returns the followed uploads that have become the blob. The blob's link, or a push, may reach this node
// before the notice of the commit. So candidates asks the origin about its uploads that still seem to be open.
func (fs *tailedUploads) candidates(ctx context.Context, b model.Blob) (out []*tailedUpload) {
	if b.Size < fs.fetches.cfg.LargeLayer {
		return nil
	}
	fs.mu.Lock()
	all := slices.Collect(maps.Values(fs.all))
	fs.mu.Unlock()
	var unanswered error
	for _, u := range all {
		fs.mu.Lock()
		n := u.notice
		fs.mu.Unlock()
		matches := n.Digest == b.Digest || u.file.Matches(b.Digest) // the origin may be dead
		if !matches && n.Digest == "" && n.Origin == b.Origin && unanswered == nil {
			unanswered = fs.fetches.exchange(ctx, n.Origin, "state", n.Name, &n.UploadState)
			matches = n.Digest == b.Digest
		}
		if matches {
			out = append(out, u)
		}
	}
	return out
}

// spawn runs fn until this node stops. It reports false if the node isn't running.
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
