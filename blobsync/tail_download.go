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

// tail joins or starts a blob's download, and returns once new bytes have arrived or the download has ended.
func (f *fetcher) tail(ctx context.Context, b model.Blob, verifiedOnly int64) (*tailReader, error) {
	d, err := f.joinOrStart(b)
	if err != nil {
		return nil, err
	}
	if _, _, err := d.partial.WaitFor(ctx, d.partial.Found()); err != nil && !isDamaged(err) {
		d.leave()
		return nil, err
	}
	return &tailReader{ctx: ctx, download: d, withheld: verifiedOnly, buf: make([]byte, withheldBytes)}, nil
}

// tailReader reads a blob during its download.
type tailReader struct {
	ctx      context.Context // of the request that reads
	download *download
	// withheld is how many bytes at the end are read only from the verified file. It is 0 for other nodes, which
	// check the digest themselves.
	withheld int64
	buf      []byte
}

func (r *tailReader) Part(at, n int64) (io.Reader, int64, error) {
	need, readable := at, r.download.blob.Size-r.withheld
	if at >= readable {
		need = r.download.blob.Size // WaitFor returns at the end of the download
	}
	have, done, err := r.download.partial.WaitFor(r.ctx, need)
	switch {
	case done && at > 0 && err != nil: // the bytes sent so far may be wrong, so the answer must not look complete
		return nil, 0, fmt.Errorf("%w: the bytes sent so far were not verified (%v)", ErrNoHolder, err)
	case done && (err != nil || r.withheld > 0):
		return nil, 0, errReopen
	case err != nil:
		return nil, 0, err
	}
	m, err := r.download.partial.ReadAt(r.buf[:min(n, int64(len(r.buf)), min(have, readable)-at)], at)
	if m == 0 {
		return nil, 0, err
	}
	return bytes.NewReader(r.buf[:m]), int64(m), nil
}

func (r *tailReader) Close() error {
	r.download.leave()
	return nil
}

// maxRangeGap is how many more bytes a download may need before a range that follows it begins.
const maxRangeGap = 1 << 20

// cacheRange reads a range on a cache, which is downloading the blob. A range up to the blob's end follows that
// download if it can begin soon, as when a client resumes its pull. Any other range is read from another node: it could
// be verified only when the download has ended.
type cacheRange struct {
	*tailReader
	remote *remoteReader
	chosen content
}

func (r *cacheRange) Part(at, n int64) (io.Reader, int64, error) {
	if d := r.download; r.chosen == nil && at+n >= d.blob.Size && at <= d.partial.Size()+maxRangeGap {
		r.chosen = r.tailReader
	} else if r.chosen == nil {
		r.chosen = r.remote
	}
	return r.chosen.Part(at, n)
}

func (r *cacheRange) Close() error { return errors.Join(r.tailReader.Close(), r.remote.Close()) }
