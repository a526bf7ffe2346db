package blobsync

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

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
		// The bytes sent so far may be wrong, so the response must not be completed from elsewhere.
		return nil, 0, fmt.Errorf("%w: the download failed before its data was verified (%v)", ErrNoHolder, err)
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
	if size == 0 {
		return nil, 0, err
	}

	return bytes.NewReader(chunk[:size]), int64(size), nil
}

func (r *tailReader) Close() error {
	r.download.leave()
	return nil
}

// maxRangeGap is how many bytes ahead of a running download a range may start and still be served from that download.
const maxRangeGap = 1 << 20

// cacheRange serves a range request on a cache node while that node downloads the blob.
//
// A range is served from the download if it extends to the end of the blob and the download is about to reach its
// start, as when a client resumes a pull. Any other range is read from another node, because the downloaded data can't
// be verified until the download ends.
type cacheRange struct {
	tail   *tailReader
	remote *remoteReader
	chosen Content // either tail or remote, as the first call of Part decides
}

func (r *cacheRange) Part(offset, n int64) (io.Reader, int64, error) {
	if r.chosen == nil {
		r.chosen = r.choose(offset, n)
	}

	return r.chosen.Part(offset, n)
}

func (r *cacheRange) choose(offset, n int64) Content {
	d := r.tail.download
	reachesEnd := offset+n >= d.blob.Size
	startsSoon := offset <= d.partial.Size()+maxRangeGap
	if reachesEnd && startsSoon {
		return r.tail
	}

	return r.remote
}

func (r *cacheRange) Close() error { return errors.Join(r.tail.Close(), r.remote.Close()) }
