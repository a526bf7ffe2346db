package s3

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"hash"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"pier/internal/wait"
)

// S3 limits multipart uploads to maxParts parts of at least MinPart bytes. Amazon allows 10,000 parts, but
// some providers don't.
const (
	MinPart  = 5 << 20
	maxParts = 1000
)

// StreamedPart is the usual size of the parts that need no buffer.
const StreamedPart = 16 << 20

const (
	// partsAtOnce is how many streamed parts of an object are sent at a time, because S3 limits each connection's speed.
	partsAtOnce = 4
	// partAttempts is how often a part is sent at most.
	partAttempts = 5
	abortTimeout = 10 * time.Second
)

// ErrSize means that an upload has got more or fewer bytes than announced.
var ErrSize = errors.New("the data doesn't have the expected size")

// Upload stores the size bytes that fill writes. If fill or a request fails, no object appears. It returns the
// error of fill, ErrSize or a *RequestError.
//
// If source is nil, Upload holds one small part at a time in memory. Otherwise, source must have the same bytes. Upload
// then only computes the checksums of what fill writes, and sends several larger parts at once, straight from source.
// The server refuses a part if the two differ.
func (f *Folder) Upload(
	ctx context.Context, name string, size int64, source io.ReaderAt, fill func(io.Writer) error,
) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)

	w := &objectWriter{ctx: ctx, fail: fail, folder: f, key: f.Key(name), size: size, source: source, sum: md5.New()}
	w.sending.SetLimit(partsAtOnce)

	w.partSize = max(MinPart, size/maxParts+1)
	if source == nil {
		w.buffer = make([]byte, 0, min(size, w.partSize))
	} else {
		w.partSize = max(w.partSize, StreamedPart)
	}

	err := fill(w)
	if err == nil {
		err = w.commit()
	}
	if err != nil {
		fail(err)
		w.abort()
		return err
	}

	f.noteExpiry("write", name, w.stored.ExpirationRuleID, w.stored.Expiration)
	return nil
}

// CheckIntegrity uploads an object with a wrong Content-MD5, and returns an error unless the server refuses it for that
// reason. The caller has to delete the object.
func (f *Folder) CheckIntegrity(ctx context.Context, name string) error {
	wrongSum := base64.StdEncoding.EncodeToString(make([]byte, md5.Size))
	options := minio.PutObjectOptions{DisableContentSha256: true}

	_, err := f.PutObject(ctx, f.Bucket, f.Key(name), strings.NewReader("x"), 1, wrongSum, "", options)
	if minio.ToErrorResponse(err).StatusCode == http.StatusBadRequest {
		return nil
	}
	return cmp.Or(err, errors.New("the S3 server ignores Content-MD5, so damaged uploads would go unnoticed"))
}

// objectWriter uploads one object of a known size. The object appears only when commit is called, so that a blob can be
// verified first.
//
// It replaces Client.PutObject of minio-go v7.4.1, which has two problems. If the host is Google's, that method reads
// the whole object into memory. Over plain HTTP it uses streaming signatures, with which backups to Ceph fail. The
// library's option DisableContentSha256 only turns those off; each request is signed with its checksum instead.
type objectWriter struct {
	ctx    context.Context
	fail   context.CancelCauseFunc // stops all parts, and keeps the first error
	folder *Folder
	key    string

	size, partSize int64

	// The current part reaches from the offset start to the offset end. Its bytes are in source, or else in buffer.
	start, end int64
	source     io.ReaderAt
	buffer     []byte
	sum        hash.Hash

	uploadID string // empty until the object turns out to need a multipart upload
	parts    []minio.CompletePart
	sending  errgroup.Group
	stored   minio.UploadInfo
}

func (w *objectWriter) Write(p []byte) (int, error) {
	if int64(len(p)) > w.size-w.end {
		return 0, ErrSize
	}

	written := 0
	for written < len(p) {
		if w.end-w.start == w.partSize {
			if err := w.uploadPart(); err != nil {
				return written, err
			}
		}

		n := min(int64(len(p)-written), w.start+w.partSize-w.end)
		chunk := p[written:][:n]
		if w.source == nil {
			w.buffer = append(w.buffer, chunk...)
		}

		w.sum.Write(chunk)
		w.end += n
		written += len(chunk)
	}
	return written, nil
}

// uploadPart begins to send the current part, and moves on to the next one. The first call starts the multipart upload,
// and the last one waits for all parts.
func (w *objectWriter) uploadPart() error {
	if w.uploadID == "" {
		id, err := w.folder.NewMultipartUpload(w.ctx, w.folder.Bucket, w.key, minio.PutObjectOptions{})
		if err != nil {
			return w.folder.Explain(err)
		}
		w.uploadID = id
		w.parts = make([]minio.CompletePart, (w.size-1)/w.partSize+1)
	}

	number := int(w.start/w.partSize) + 1
	body := w.body()
	options := minio.PutObjectPartOptions{DisableContentSha256: true}
	options.Md5Base64, options.Sha256Hex = w.checksums()

	w.sending.Go(func() error {
		return w.retry(func() error {
			data := io.NewSectionReader(body.Outer())
			part, err := w.folder.PutObjectPart(w.ctx, w.folder.Bucket, w.key, w.uploadID, number, data, data.Size(), options)
			w.parts[number-1] = minio.CompletePart{PartNumber: number, ETag: part.ETag}
			return err
		})
	})

	if needsBuffer := w.source == nil; needsBuffer || w.end == w.size {
		_ = w.sending.Wait() // The context has the first error.
	}

	w.start = w.end
	w.buffer = w.buffer[:0]
	w.sum.Reset()
	return context.Cause(w.ctx)
}

// retry repeats a request whose failure would waste the other parts, and fails the upload when it gives up. The retries
// of minio-go are at most a second apart, which is too short for a server that throttles.
func (w *objectWriter) retry(request func() error) error {
	for attempt := 1; ; attempt++ {
		err := w.folder.Explain(request())
		if err == nil {
			return nil
		}

		pause := wait.Backoff{First: time.Second}.Nth(attempt)
		if IsRefusal(err) || attempt == partAttempts || wait.Sleep(w.ctx, pause) != nil {
			w.fail(err)
			return err
		}
	}
}

// body can seek, which minio-go needs to repeat a request.
func (w *objectWriter) body() *io.SectionReader {
	if w.source == nil {
		return io.NewSectionReader(bytes.NewReader(w.buffer), 0, w.end-w.start)
	}
	return io.NewSectionReader(w.source, w.start, w.end-w.start)
}

// commit sends the rest of the object, and makes the object visible. It returns ErrSize if bytes are missing.
func (w *objectWriter) commit() error {
	if w.end != w.size {
		return ErrSize
	}

	options := minio.PutObjectOptions{DisableContentSha256: true}
	if w.uploadID == "" {
		body := w.body()
		md5Base64, sha256Hex := w.checksums()
		stored, err := w.folder.PutObject(w.ctx, w.folder.Bucket, w.key, body, body.Size(), md5Base64, sha256Hex, options)
		w.stored = stored
		return w.folder.Explain(err)
	}

	if err := w.uploadPart(); err != nil {
		return err
	}

	return w.retry(func() (err error) {
		w.stored, err = w.folder.CompleteMultipartUpload(w.ctx, w.folder.Bucket, w.key, w.uploadID, w.parts, options)
		return err
	})
}

// abort discards the uploaded parts. It ignores a failure, because a leftover upload only wastes space.
func (w *objectWriter) abort() {
	if w.uploadID == "" {
		return
	}
	_ = w.sending.Wait()

	ctx, cancel := context.WithTimeout(context.WithoutCancel(w.ctx), abortTimeout)
	defer cancel()

	_ = w.folder.AbortMultipartUpload(ctx, w.folder.Bucket, w.key, w.uploadID)
}

// checksums returns the checksums of the current part, which the request's signature covers. With TLS, which already
// prevents tampering, sha256Hex is empty. It is also empty for streamed parts, which would be hashed a third time.
func (w *objectWriter) checksums() (md5Base64, sha256Hex string) {
	if w.source == nil && w.folder.EndpointURL().Scheme == "http" {
		sha256Hex = digest.SHA256.FromBytes(w.buffer).Encoded()
	}
	return base64.StdEncoding.EncodeToString(w.sum.Sum(nil)), sha256Hex
}
