package s3

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/opencontainers/go-digest"
)

// S3 limits multipart uploads to maxParts parts of at least MinPart bytes.
const (
	MinPart  = 5 << 20
	maxParts = 10_000
)

const abortTimeout = 10 * time.Second

// ErrSize means that an upload has got more or fewer bytes than announced.
var ErrSize = errors.New("the data doesn't have the expected size")

// Upload stores the size bytes that fill writes. If fill or a request fails, no object appears.
//
// Upload holds one part at a time in buffer, which must have space for the whole object or for MinPart bytes. It
// allocates a larger buffer if the object would have too many parts.
func (f *Folder) Upload(ctx context.Context, name string, size int64, buffer []byte, fill func(io.Writer) error) error {
	if smallest := size/maxParts + 1; int64(cap(buffer)) < smallest {
		buffer = make([]byte, smallest)
	}
	w := &objectWriter{ctx: ctx, folder: f, key: f.Key(name), left: size, buffer: buffer[:0]}

	err := fill(w)
	if err == nil {
		err = w.commit()
	}
	if err != nil {
		w.abort()
	}
	return f.Explain(err)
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
	folder *Folder
	key    string
	left   int64  // the number of bytes that have yet to be written
	buffer []byte // the current part, with the part size as its capacity

	uploadID string // empty until the object turns out to need a multipart upload
	parts    []minio.CompletePart
}

func (w *objectWriter) Write(p []byte) (int, error) {
	if int64(len(p)) > w.left {
		return 0, ErrSize
	}

	written := 0
	for written < len(p) {
		if len(w.buffer) == cap(w.buffer) {
			if err := w.uploadPart(); err != nil {
				return written, err
			}
		}

		n := min(len(p)-written, cap(w.buffer)-len(w.buffer))
		w.buffer = append(w.buffer, p[written:written+n]...)
		w.left -= int64(n)
		written += n
	}
	return written, nil
}

// uploadPart sends the buffer as the next part, and empties it. The first call starts the multipart upload.
func (w *objectWriter) uploadPart() error {
	if w.uploadID == "" {
		id, err := w.folder.NewMultipartUpload(w.ctx, w.folder.Bucket, w.key, minio.PutObjectOptions{})
		if err != nil {
			return err
		}
		w.uploadID = id
	}

	number := len(w.parts) + 1
	body := bytes.NewReader(w.buffer)
	options := minio.PutObjectPartOptions{DisableContentSha256: true}
	options.Md5Base64, options.Sha256Hex = w.checksums()

	part, err := w.folder.PutObjectPart(w.ctx, w.folder.Bucket, w.key, w.uploadID, number, body, body.Size(), options)
	if err != nil {
		return err
	}

	w.parts = append(w.parts, minio.CompletePart{PartNumber: number, ETag: part.ETag})
	w.buffer = w.buffer[:0]
	return nil
}

// commit sends the rest of the object, and makes the object visible. It returns ErrSize if bytes are missing.
func (w *objectWriter) commit() error {
	if w.left != 0 {
		return ErrSize
	}

	options := minio.PutObjectOptions{DisableContentSha256: true}
	if w.uploadID == "" {
		body := bytes.NewReader(w.buffer)
		md5Base64, sha256Hex := w.checksums()
		_, err := w.folder.PutObject(w.ctx, w.folder.Bucket, w.key, body, body.Size(), md5Base64, sha256Hex, options)
		return err
	}

	if err := w.uploadPart(); err != nil {
		return err
	}

	_, err := w.folder.CompleteMultipartUpload(w.ctx, w.folder.Bucket, w.key, w.uploadID, w.parts, options)
	return err
}

// abort discards the uploaded parts. It ignores a failure, because a leftover upload only wastes space.
func (w *objectWriter) abort() {
	if w.uploadID == "" {
		return
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(w.ctx), abortTimeout)
	defer cancel()

	_ = w.folder.AbortMultipartUpload(ctx, w.folder.Bucket, w.key, w.uploadID)
}

// checksums returns the checksums of the buffer. With TLS, which already prevents tampering, sha256Hex is empty.
func (w *objectWriter) checksums() (md5Base64, sha256Hex string) {
	if w.folder.EndpointURL().Scheme == "http" {
		sha256Hex = digest.SHA256.FromBytes(w.buffer).Encoded()
	}

	sum := md5.Sum(w.buffer)
	return base64.StdEncoding.EncodeToString(sum[:]), sha256Hex
}
