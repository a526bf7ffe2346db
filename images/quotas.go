package images

import (
	"errors"
	"io"

	"pier/fsm"
	"pier/internal/oci"
)

// checkQuota returns fsm.ErrQuota if the uploads on this node would exceed a quota. It then also cancels this upload,
// whose bytes would otherwise keep counting and make other uploads fail.
func (u Upload) checkQuota() error {
	uploadedBytes := func(covers func(oci.Repo) bool) int64 {
		return u.blobs.sync.Uploads.Bytes(func(label string) bool { return covers(oci.Repo(label)) })
	}

	err := u.blobs.state.CheckQuota(u.repo, uploadedBytes)
	if errors.Is(err, fsm.ErrQuota) {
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
