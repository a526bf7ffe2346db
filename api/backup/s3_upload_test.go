package backup

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"pier/internal/s3"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/opencontainers/go-digest"
)

// strictS3 is a transport that accepts only plain, signed uploads with a Content-Length, and records their sizes.
type strictS3 struct{ sizes []int }

func (s *strictS3) RoundTrip(request *http.Request) (*http.Response, error) {
	response := httptest.NewRecorder()
	if request.Method != http.MethodPut {
		response.Body.WriteString("<Result><Bucket>backups</Bucket><UploadId>1</UploadId></Result>")
		return response.Result(), nil
	}

	var body bytes.Buffer
	if request.Body != nil {
		if _, err := body.ReadFrom(request.Body); err != nil {
			return nil, err
		}
	}
	s.sizes = append(s.sizes, body.Len())

	isSigned := request.Header.Get("X-Amz-Content-Sha256") == digest.FromBytes(body.Bytes()).Encoded()
	if !isSigned || request.ContentLength != int64(body.Len()) {
		response.WriteHeader(http.StatusBadRequest)
	}
	return response.Result(), nil
}

// Uploads use no streaming signatures, which fail with Ceph, and are split into parts whatever the host is called.
func TestUploadsAreSmallPlainRequests(t *testing.T) {
	for _, host := range []string{"ceph.lan", "storage.googleapis.com"} {
		server := &strictS3{}
		client, err := minio.NewCore(host, &minio.Options{
			Creds:     credentials.NewStaticV4("key", "secret", ""),
			Region:    "us-east-1",
			Transport: server,
		})
		if err != nil {
			t.Fatal(err)
		}
		b := &bucket{Folder: &s3.Folder{Core: *client, Bucket: "backups"}}

		for size, want := range map[int][]int{0: {0}, s3.MinPart: {s3.MinPart}, s3.MinPart + 1: {s3.MinPart, 1}} {
			server.sizes = nil
			err := write(t.Context(), b, "file", make([]byte, size))
			if err != nil || !slices.Equal(server.sizes, want) {
				t.Errorf("%s: %d bytes were sent as %v, want %v; error: %v", host, size, server.sizes, want, err)
			}
		}
	}
}

func TestUploadOfTheWrongSizeLeavesNothing(t *testing.T) {
	b, _ := newBucket(t)
	fill := func(w io.Writer) error {
		_, err := w.Write(make([]byte, s3.MinPart+1))
		return err
	}

	for _, size := range []int64{0, s3.MinPart, s3.MinPart + 2} {
		if err := b.write(t.Context(), "file", size, fill); !errors.Is(err, s3.ErrSize) {
			t.Errorf("writing with the wrong size %d = %v, want %v", size, err, s3.ErrSize)
		}
	}

	if _, err := read(t.Context(), b, "file"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("read the file: got %v, want %v", err, fs.ErrNotExist)
	}
	for upload := range b.ListIncompleteUploads(t.Context(), b.Bucket, b.Path, true) {
		t.Errorf("the bucket still has the incomplete upload %v, want it aborted", upload)
	}
}
