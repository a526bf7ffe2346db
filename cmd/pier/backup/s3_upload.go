package backup

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"io"

	"github.com/minio/minio-go/v7"
	"github.com/opencontainers/go-digest"
)

// S3 limits multipart uploads to maxParts parts of at least minPart bytes.
const (
	minPart  = 5 << 20
	maxParts = 10_000
)

var errSize = errors.New("the data doesn't have the expected size")

// write uploads a file, and buffers one part of it in memory at a time.
func (b *bucket) write(ctx context.Context, name string, size int64, fill func(io.Writer) error) error {
	// The download from the node stalls while a part is uploaded, and the node aborts a download that stalls for a
	// minute. The parts are therefore as small as S3 allows.
	partSize := max(minPart, size/maxParts+1)
	w := &objectWriter{ctx: ctx, bucket: b, key: b.key(name), left: size, buffer: make([]byte, 0, min(size, partSize))}

	if err := fill(w); err != nil {
		w.abort()
		return err
	}

	if err := w.commit(); err != nil {
		w.abort()
		return err
	}
	return nil
}

// objectWriter uploads one object of a known size. The object appears only when commit is called, so that a blob can be
// verified first.
//
// It replaces Client.PutObject of minio-go v7.4.1, which has two problems. If the host is Google's, that method reads
// the whole object into memory. Over plain HTTP it uses streaming signatures, with which backups to Ceph fail. The
// library's option DisableContentSha256 only turns those off; each request is signed with its checksum instead.
type objectWriter struct {
	ctx    context.Context
	bucket *bucket
	key    string
	left   int64  // the number of bytes that have yet to be written
	buffer []byte // the current part, with the part size as its capacity

	uploadID string // empty until the object turns out to need a multipart upload
	parts    []minio.CompletePart
}

func (w *objectWriter) Write(p []byte) (int, error) {
	if int64(len(p)) > w.left {
		return 0, errSize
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
		id, err := w.bucket.NewMultipartUpload(w.ctx, w.bucket.name, w.key, minio.PutObjectOptions{})
		if err != nil {
			return err
		}
		w.uploadID = id
	}

	number := len(w.parts) + 1
	body := bytes.NewReader(w.buffer)
	options := minio.PutObjectPartOptions{DisableContentSha256: true}
	options.Md5Base64, options.Sha256Hex = w.checksums()

	part, err := w.bucket.PutObjectPart(w.ctx, w.bucket.name, w.key, w.uploadID, number, body, body.Size(), options)
	if err != nil {
		return err
	}

	w.parts = append(w.parts, minio.CompletePart{PartNumber: number, ETag: part.ETag})
	w.buffer = w.buffer[:0]
	return nil
}

// commit sends the rest of the object, and makes the object visible. It returns errSize if bytes are missing.
func (w *objectWriter) commit() error {
	if w.left != 0 {
		return errSize
	}

	options := minio.PutObjectOptions{DisableContentSha256: true}
	if w.uploadID == "" {
		body := bytes.NewReader(w.buffer)
		md5Base64, sha256Hex := w.checksums()
		_, err := w.bucket.PutObject(w.ctx, w.bucket.name, w.key, body, body.Size(), md5Base64, sha256Hex, options)
		return err
	}

	if err := w.uploadPart(); err != nil {
		return err
	}

	_, err := w.bucket.CompleteMultipartUpload(w.ctx, w.bucket.name, w.key, w.uploadID, w.parts, options)
	return err
}

// abort discards the uploaded parts. It ignores a failure, because a leftover upload only wastes space.
func (w *objectWriter) abort() {
	if w.uploadID == "" {
		return
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(w.ctx), releaseTimeout)
	defer cancel()

	_ = w.bucket.AbortMultipartUpload(ctx, w.bucket.name, w.key, w.uploadID)
}

// checksums returns the checksums of the buffer. With TLS, which already prevents tampering, sha256Hex is empty.
func (w *objectWriter) checksums() (md5Base64, sha256Hex string) {
	if w.bucket.EndpointURL().Scheme == "http" {
		sha256Hex = digest.SHA256.FromBytes(w.buffer).Encoded()
	}

	sum := md5.Sum(w.buffer)
	return base64.StdEncoding.EncodeToString(sum[:]), sha256Hex
}
