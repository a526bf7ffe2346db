package blobsync

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"pier/blobsync/store"
	"pier/internal/disk"
	"pier/internal/model"
)

// withheldBytes is how many bytes at the end of a blob are held back from a client until the digest is verified.
const withheldBytes = 64 << 10

// tail joins or starts a blob's download, and returns a reader for it once new data has arrived or the download has
// ended. The reader holds back the last withheld bytes until the digest is verified.
func (f *fetcher) tail(ctx context.Context, b model.Blob, withheld int64) (*tailReader, error) {
	d, err := f.joinOrStart(b)
	if err != nil {
		return nil, err
	}

	// A damaged download is not an error yet, because the first read starts another attempt.
	_, _, err = d.partial.WaitFor(ctx, d.partial.Found())
	if err != nil && !isDamaged(err) {
		d.leave()
		return nil, err
	}

	return &tailReader{ctx: ctx, download: d, withheld: withheld, buf: make([]byte, withheldBytes)}, nil
}

// tailReader reads a blob while it is being downloaded, like tail -f.
type tailReader struct {
	ctx      context.Context // the context of the request that is being served
	download *download
	buf      []byte

	// withheld is how many bytes at the end of the blob may be read only from the verified file. It is 0 when the blob
	// is sent to another node, which verifies the digest itself.
	withheld int64
}

// outOfSpaceError is the failure of a tailReader whose download has filled the disk.
type outOfSpaceError struct {
	error
	partial *store.Partial // has the hash of the bytes that the download has received
}

func (e *outOfSpaceError) Unwrap() error { return e.error }

func (r *tailReader) Part(offset, n int64) (io.Reader, int64, error) {
	blobSize := r.download.blob.Size
	withheldFrom := blobSize - r.withheld

	// The file never grows beyond the blob's size, so waiting for that offset means waiting for the download to end.
	waitOffset := offset
	if offset >= withheldFrom {
		waitOffset = blobSize
	}

	received, done, err := r.download.partial.WaitFor(r.ctx, waitOffset)
	failed := done && err != nil

	switch {
	case failed && offset > 0:
		// The bytes sent so far may be wrong, so the response must not be completed without checking the digest.
		failure := fmt.Errorf("%w: the download failed before its data was verified (%v)", ErrNoHolder, err)
		if errors.Is(err, disk.ErrNoSpace) {
			return nil, 0, &outOfSpaceError{error: failure, partial: r.download.partial}
		}
		return nil, 0, failure
	case failed:
		return nil, 0, errReopen
	case err != nil:
		return nil, 0, err
	case done && r.withheld > 0:
		// The download has succeeded, so the client gets the rest from the verified file.
		return nil, 0, errReopen
	}

	available := min(received, withheldFrom) - offset
	chunk := r.buf[:min(n, int64(len(r.buf)), available)]

	size, err := r.download.partial.ReadAt(chunk, offset)
	if size == 0 && !done && errors.Is(err, io.EOF) {
		// A download that fills the disk truncates its file just before it ends.
		if _, done, _ := r.download.partial.WaitFor(r.ctx, blobSize); done {
			return r.Part(offset, n)
		}
	}
	if size == 0 {
		return nil, 0, err
	}

	return bytes.NewReader(chunk[:size]), int64(size), nil
}

func (r *tailReader) Close() error {
	r.download.leave()
	return nil
}

// An open-ended range waits up to maxRangeWait for a download that is at most maxRangeGap bytes behind, which covers
// the chunks that containerd requests at once. The gap must also be at most gapFactor times the range's length, because
// a client that reads an archive's footer doesn't want the rest.
const (
	maxRangeWait = 10 * time.Second
	maxRangeGap  = 128 << 20
	gapFactor    = 64
)

// tailFrom joins or starts a blob's download for a client that wants everything from offset on. It returns nil unless
// the download soon gets there.
func (f *fetcher) tailFrom(ctx context.Context, b model.Blob, offset int64) *tailReader {
	gap := offset
	f.mu.Lock()
	if d := f.downloads[b.Digest]; d != nil {
		gap -= d.partial.Size()
	}
	f.mu.Unlock()

	isNear := gap <= min(maxRangeGap, gapFactor*(b.Size-offset))
	if !isNear || !f.mayStart(b.Digest, downloadLimitForPulls) {
		return nil
	}

	tail, err := f.tail(ctx, b, withheldBytes)
	if err != nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, maxRangeWait)
	defer cancel()

	if _, _, err := tail.download.partial.WaitFor(ctx, offset); err != nil {
		_ = tail.Close()
		return nil
	}
	return tail
}
