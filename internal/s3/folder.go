package s3

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"path"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

// Folder stands for the objects of a bucket whose keys begin with a path. Its own methods take names that are relative
// to that path. It is safe for concurrent use.
type Folder struct {
	minio.Core
	Bucket, Path string

	transport     transports
	role          *role
	announcements *announcements
}

// String returns the folder's URL.
func (f *Folder) String() string { return Scheme + path.Join(f.Bucket, f.Path) }

// Sub returns a subfolder that shares the connections of f.
func (f *Folder) Sub(name string) *Folder {
	sub := *f
	sub.Path = f.Key(name)
	return &sub
}

// Close closes the idle connections.
func (f *Folder) Close() {
	f.transport.ordinary.CloseIdleConnections()
	f.transport.multipart.CloseIdleConnections()
}

// Key converts a name to the key of an object.
func (f *Folder) Key(name string) string { return path.Join(f.Path, name) }

// Get opens the bytes of an object from start up to end, or all remaining ones if end is 0. The caller must close the
// result. Get returns fs.ErrNotExist only if the store says that the object, or a part before end, doesn't exist. All
// other errors, also those of reading, are *RequestErrors.
func (f *Folder) Get(ctx context.Context, name string, start, end int64) (io.ReadCloser, error) {
	var options minio.GetObjectOptions
	switch {
	case end > 0:
		options.Set("Range", fmt.Sprintf("bytes=%d-%d", start, end-1))
	case start > 0:
		options.Set("Range", fmt.Sprintf("bytes=%d-", start))
	}

	body, info, header, err := f.GetObject(ctx, f.Bucket, f.Key(name), options)
	if code := codeOf(err); code == minio.NoSuchKey || (code == "InvalidRange" && end > 0) {
		return nil, fmt.Errorf("%s: %w", name, fs.ErrNotExist)
	}
	if err != nil {
		return nil, f.Explain(err)
	}
	f.noteExpiry("read", name, info.ExpirationRuleID, info.Expiration)

	isRest := end == 0 && (start == 0 || strings.HasPrefix(header.Get("Content-Range"), fmt.Sprintf("bytes %d-", start)))
	if isRest || (end > 0 && info.Size == end-start) {
		return &download{ReadCloser: body}, nil
	}

	_ = body.Close()
	if info.Size >= 0 && strings.HasSuffix(header.Get("Content-Range"), fmt.Sprint("/", start+info.Size)) {
		return nil, fmt.Errorf("the end of %s: %w", name, fs.ErrNotExist)
	}
	return nil, f.Explain(errors.New("the S3 server has sent another range than the requested one"))
}

// Put stores a small object, and returns the errors of Upload.
func (f *Folder) Put(ctx context.Context, name string, content []byte) error {
	return f.Upload(ctx, name, int64(len(content)), nil, func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	})
}

// Delete removes an object. It succeeds if the object doesn't exist.
func (f *Folder) Delete(ctx context.Context, name string) error {
	err := f.RemoveObject(ctx, f.Bucket, f.Key(name), minio.RemoveObjectOptions{})
	if codeOf(err) == minio.NoSuchKey {
		return nil
	}
	return f.Explain(err)
}

// Entry describes a listed object.
type Entry struct {
	Name     string
	Size     int64 // in bytes
	Modified time.Time
	// Archived is true if the object has a storage class that must be restored before a read.
	Archived bool
}

// List iterates over the objects in a subfolder, with one request for each thousand. A listing that is incomplete ends
// with an error, even if ctx was canceled.
func (f *Folder) List(ctx context.Context, subfolder string, recursive bool) iter.Seq2[Entry, error] {
	prefix := strings.TrimPrefix(f.Key(subfolder)+"/", "/") // The prefix for the root of the bucket is "", not "/".
	options := minio.ListObjectsOptions{Prefix: prefix, Recursive: recursive}

	return func(yield func(Entry, error) bool) {
		for object := range f.ListObjectsIter(ctx, f.Bucket, options) {
			entry := Entry{Name: f.nameOf(object.Key), Size: object.Size, Modified: object.LastModified}
			entry.Archived = object.StorageClass == "GLACIER" || object.StorageClass == "DEEP_ARCHIVE"
			if !yield(entry, f.Explain(object.Err)) || object.Err != nil {
				return
			}
		}

		if err := ctx.Err(); err != nil {
			yield(Entry{}, err)
		}
	}
}

func (f *Folder) nameOf(key string) string { return strings.TrimPrefix(key, f.Path+"/") }

// AbortUploads discards the selected multipart uploads in a subfolder, which are left behind when a process is killed.
// It ignores errors, because not every server can list uploads, and a leftover upload only wastes space.
func (f *Folder) AbortUploads(ctx context.Context, subfolder string, selects func(name string, began time.Time) bool) {
	for upload := range f.ListIncompleteUploads(ctx, f.Bucket, f.Key(subfolder)+"/", true) {
		if upload.Err == nil && selects(f.nameOf(upload.Key), upload.Initiated) {
			_ = f.AbortMultipartUpload(ctx, f.Bucket, upload.Key, upload.UploadID)
		}
	}
}
