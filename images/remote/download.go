package remote

import (
	"context"
	"io"

	"github.com/opencontainers/go-digest"
)

// maxResumes limits how often one download is resumed, in case a registry sends only a few bytes for each request.
const maxResumes = 1000

// DownloadBlob is like OpenBlob for a whole blob, but resumes the download whenever a connection breaks after it has
// delivered some data. The content may be closed while another goroutine is reading it.
func (c *Client) DownloadBlob(ctx context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error) {
	ctx, cancel := context.WithCancel(ctx)
	open := func(offset int64) (io.Reader, int64, error) {
		body, size, err := c.OpenBlob(ctx, repo, d, offset)
		if err == nil {
			context.AfterFunc(ctx, func() { _ = body.Close() })
		}
		return body, size, err
	}

	body, size, err := open(0)
	if err != nil {
		cancel()
		return nil, 0, err
	}
	return &download{open: open, cancel: cancel, body: body}, size, nil
}

type download struct {
	open   func(offset int64) (io.Reader, int64, error)
	cancel context.CancelFunc // closes all bodies

	body    io.Reader
	start   int64 // the offset in the blob at which body began
	offset  int64
	resumes int
}

func (d *download) Read(p []byte) (int, error) {
	n, err := d.body.Read(p)
	d.offset += int64(n)

	isBroken := err != nil && err != io.EOF
	if !isBroken || d.offset == d.start || d.resumes == maxResumes {
		return n, err
	}

	d.start = d.offset
	d.resumes++
	rest, _, openErr := d.open(d.offset)
	if openErr != nil {
		return n, err // The broken connection is the cause, even if the registry also refuses ranges.
	}

	d.body = rest
	return n, nil
}

func (d *download) Close() error {
	d.cancel()
	return nil
}
