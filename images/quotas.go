package images

import (
	"errors"
	"io"

	"pier/fsm"
)

// checkQuota cancels the upload if the uploads on this node exceed a quota. Otherwise its bytes would still count, and
// other uploads would fail too.
func (u Upload) checkQuota() error {
	err := u.blobs.state.CheckQuota(u.repo, func(to func(fsm.Repo) bool) int64 {
		return u.blobs.sync.Uploads.Bytes(func(label string) bool { return to(fsm.Repo(label)) })
	})
	if errors.Is(err, fsm.ErrQuota) {
		_ = u.Cancel()
	}
	return err
}

// quotaStep is how many bytes of an upload arrive between two checks of the quota.
const quotaStep = 512 << 10

// quotaReader is the content of a chunk. It fails when the uploads on this node would exceed a quota: a blob counts
// only once it is linked, and until then uploads could fill the disk.
type quotaReader struct {
	io.Reader
	check func() error
	left  int // until the next check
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
