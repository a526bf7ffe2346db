package backup

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"time"

	"pier/api/client"
	"pier/internal/s3"
	"pier/internal/wait"
)

// retries is the policy for temporary faults of the store or the node, in backups, verifications and restores. Its
// value is the number of repetitions. The pause before each one doubles, starting at a second.
type retries int

// defaultRetries outlasts a fault of half a minute.
const defaultRetries retries = 5

// retryPeriod ends the retries early if each attempt takes long to fail. It counts from the first failure.
const retryPeriod = 2 * time.Minute

// do calls try until it succeeds, fails for good, or has used up the retries. It returns the last error of try.
func (r retries) do(ctx context.Context, try func() error) error {
	var firstFailure time.Time

	for attempt := 0; ; attempt++ {
		err := try()
		if attempt == 0 {
			firstFailure = time.Now()
		}
		if attempt == int(r) || !isTemporary(err) || time.Since(firstFailure) > retryPeriod {
			return err
		}

		if wait.Sleep(ctx, wait.Backoff{First: time.Second}.Nth(attempt+1)) != nil {
			return errors.Join(err, ctx.Err())
		}
	}
}

// finalError keeps an error from being retried, whatever its cause.
type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

var temporaryStatuses = []int{
	http.StatusRequestTimeout, http.StatusTooManyRequests,
	http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout,
}

// isTemporary reports whether a failed request to the store or the node may succeed if it is repeated.
func isTemporary(err error) bool {
	if _, isFinal := errors.AsType[finalError](err); isFinal || errors.Is(err, context.Canceled) {
		return false
	}
	if response, ok := errors.AsType[*client.Error](err); ok {
		isFromProxy := response.Status == http.StatusNotFound && !isUnknownBlob(err)
		return isFromProxy || slices.Contains(temporaryStatuses, response.Status)
	}
	if s3.IsRequestError(err) {
		return !s3.IsRefusal(err)
	}

	_, isNetwork := errors.AsType[*net.OpError](err)
	return isNetwork || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) || errors.Is(err, errNotListed)
}

// isUnknownBlob reports whether a node, rather than a proxy, has said that the cluster doesn't have a blob.
func isUnknownBlob(err error) bool {
	response, ok := errors.AsType[*client.Error](err)
	return ok && response.Code == "BLOB_UNKNOWN"
}

// resumingReader reads an object, and continues where it was if the connection breaks.
type resumingReader struct {
	ctx    context.Context
	bucket *bucket
	name   string
	offset int64
	body   io.ReadCloser // nil between two connections
	err    error         // the failure that has outlasted the retries, or io.EOF
}

func (r *resumingReader) connect() (err error) {
	r.body, err = r.bucket.Get(r.ctx, r.name, r.offset, 0)
	return err
}

func (r *resumingReader) Read(p []byte) (n int, _ error) {
	if r.err != nil {
		return 0, r.err
	}

	err := r.bucket.retry(r.ctx, func() (err error) {
		n, err = r.readOnce(p)
		return err
	})
	if err != nil {
		r.err = err
	}
	return n, r.err
}

// readOnce returns an error only if it has made no progress. It records the end of the object in r.err.
func (r *resumingReader) readOnce(p []byte) (int, error) {
	if r.body == nil {
		if err := r.connect(); err != nil {
			return 0, err
		}
	}

	n, err := r.body.Read(p)
	r.offset += int64(n)

	switch {
	case err == io.EOF:
		r.err = io.EOF
	case err != nil && n == 0:
		return 0, errors.Join(err, r.Close())
	}
	return n, nil
}

func (r *resumingReader) Close() error {
	if r.body == nil {
		return nil
	}

	err := r.body.Close()
	r.body = nil
	return err
}
