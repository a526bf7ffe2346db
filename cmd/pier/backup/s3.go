package backup

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"net/http"
	"net/url"
	"os"
	"path"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"pier/internal/cafile"
	"pier/internal/disk"
)

// s3Scheme is the URL prefix of targets in an S3 bucket.
const s3Scheme = "s3://"

// bucket is the backend that stores backups in an S3 bucket. Each file is an object whose key begins with folder.
type bucket struct {
	minio.Core
	name, folder string
}

// openBucket creates the backend for a URL of the form s3://BUCKET/PATH. It sends no requests.
func (o Options) openBucket(target string) (*bucket, error) {
	u, err := url.Parse(target)
	if err != nil || u.Host == "" || u.User != nil || u.Port() != "" || strings.ContainsAny(target, "?#") {
		return nil, errors.New("want s3://BUCKET/PATH, without credentials, a port or options; " +
			"set the server in AWS_ENDPOINT_URL and the credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	}

	server, err := s3Server()
	if err != nil {
		return nil, err
	}

	secure := server.Scheme != "http"
	transport, err := o.s3Transport(secure)
	if err != nil {
		return nil, err
	}

	client, err := minio.New(server.Host, &minio.Options{
		Creds: credentials.NewChainCredentials([]credentials.Provider{
			&credentials.EnvAWS{}, &credentials.FileAWSCredentials{}, &credentials.IAM{},
		}),
		Secure:    secure,
		Transport: transport,
		Region:    cmp.Or(os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")),
	})
	if err != nil {
		return nil, fmt.Errorf("the S3 server %s: %w", server, err)
	}

	return &bucket{Core: minio.Core{Client: client}, name: u.Host, folder: strings.Trim(u.Path, "/")}, nil
}

// s3Transport returns the HTTP transport for S3. If AWS_CA_BUNDLE is set, its certificates replace the system's CAs.
func (o Options) s3Transport(secure bool) (*http.Transport, error) {
	transport, err := minio.DefaultTransport(secure)
	if err != nil {
		return nil, err
	}
	if o.Dial != nil {
		transport.DialContext = o.Dial
	}

	caFile := os.Getenv("AWS_CA_BUNDLE")
	if caFile == "" || !secure {
		return transport, nil
	}

	pem, err := os.ReadFile(caFile)
	if err != nil {
		return nil, fmt.Errorf("AWS_CA_BUNDLE: %w", err)
	}

	roots := x509.NewCertPool()
	if err := cafile.AddTo(roots, string(pem)); err != nil {
		return nil, fmt.Errorf("AWS_CA_BUNDLE: %s: %w", caFile, err)
	}

	transport.TLSClientConfig.RootCAs = roots
	return transport, nil
}

// s3Server returns the S3 endpoint from the standard AWS environment variables, or Amazon's endpoint by default.
func s3Server() (*url.URL, error) {
	for _, name := range []string{"AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"} {
		value := strings.TrimSuffix(os.Getenv(name), "/")
		if value == "" {
			continue
		}

		// The S3 client takes only a scheme and a host, so reject a URL with anything that it would ignore.
		u, err := url.Parse(value)
		isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
		if !isHTTP || !strings.EqualFold(value, u.Scheme+"://"+u.Host) {
			return nil, fmt.Errorf("%s: want a URL without a path or credentials, such as https://minio.lan:9000; "+
				"the bucket and its path go into s3://BUCKET/PATH", name)
		}

		return u, nil
	}

	return &url.URL{Scheme: "https", Host: "s3.amazonaws.com"}, nil
}

// key converts a file name within the target to an object key.
func (b *bucket) key(name string) string { return path.Join(b.folder, name) }

// relative converts an object key to a file name within the target.
func (b *bucket) relative(key string) string { return strings.TrimPrefix(key, b.folder+"/") }

func (b *bucket) open(ctx context.Context, name string) (io.ReadCloser, error) {
	object, _, _, err := b.GetObject(ctx, b.name, b.key(name), minio.GetObjectOptions{})
	if minio.ToErrorResponse(err).Code == minio.NoSuchKey {
		err = fmt.Errorf("%s: %w", name, fs.ErrNotExist)
	}
	return object, err
}

// objects iterates over the objects in a folder. A failure is reported in the Err field of an item.
func (b *bucket) objects(ctx context.Context, folder string, recursive bool) iter.Seq[minio.ObjectInfo] {
	prefix := strings.TrimPrefix(b.key(folder)+"/", "/") // The prefix for the root of the bucket is "", not "/".
	return b.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: prefix, Recursive: recursive})
}

func (b *bucket) scan(ctx context.Context, folder string, visit func(name string, size int64)) error {
	for object := range b.objects(ctx, folder, false) {
		if object.Err != nil {
			return object.Err
		}
		visit(path.Base(object.Key), object.Size)
	}

	return ctx.Err()
}

func (b *bucket) remove(ctx context.Context, name string) error {
	if strings.HasSuffix(name, "/") {
		return nil // In S3, a folder disappears together with its last object.
	}
	return b.RemoveObject(ctx, b.name, b.key(name), minio.RemoveObjectOptions{})
}

// claim writes Pier's marker file, as disk.Claim does for a directory. It returns a *disk.ForeignError if the target
// has no marker file yet, but already contains other objects.
func (b *bucket) claim(ctx context.Context) error {
	const mark = string(disk.BackupMark)
	isMarked := func() bool {
		_, err := read(ctx, b, mark)
		return err == nil
	}

	if isMarked() {
		return nil
	}

	for object := range b.objects(ctx, "", true) {
		if object.Err != nil {
			return object.Err
		}
		if strings.HasSuffix(object.Key, "/") {
			continue // Web consoles create such empty objects to represent folders.
		}
		if isMarked() {
			return nil // Another process has claimed the target in the meantime.
		}

		place := s3Scheme + path.Join(b.name, b.folder)
		return &disk.ForeignError{Place: place, File: b.relative(object.Key), Mark: disk.BackupMark}
	}

	return write(ctx, b, mark, nil)
}

const (
	// locksFolder is the folder that holds one lock file for each process that writes to the bucket.
	locksFolder = "writers"
	// lockRenewalInterval is how often a process rewrites its lock file to show that it is still alive.
	lockRenewalInterval = time.Minute
	// lockTTL is how long after its last renewal a lock file is considered stale.
	lockTTL = 5 * time.Minute
)

// lock writes a lock file for this process, and then fails if another process has one too. Two processes that start at
// the same time may therefore both fail.
//
// The lock file is renewed in the background. If the file goes stale anyway and another process removes it, the
// returned context is canceled.
func (b *bucket) lock(ctx context.Context) (context.Context, func() error, error) {
	lockFile, err := b.createLockFile(ctx)
	if isFull(err) {
		// Freeing space without the lock isn't an option: it could delete blobs that a running backup relies on.
		return nil, nil, fmt.Errorf("%s%s refuses even an empty file, which `pier backup` needs to lock it; "+
			"raise the bucket's quota above its size, or free space on its server, and run this again with --keep: %w",
			s3Scheme, b.name, err)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("write to %s%s: %w", s3Scheme, b.name, err)
	}

	locked, stop := context.WithCancel(ctx)
	var lostErr error
	waitForRenewal := renewEvery(locked, lockRenewalInterval, func() {
		lostErr = b.renew(locked, lockFile)
		if lostErr != nil {
			stop()
		}
	})

	unlock := func() error {
		stop()
		waitForRenewal()

		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
		defer cancel()

		return errors.Join(lostErr, b.remove(ctx, lockFile))
	}

	if err := b.checkOtherLocks(ctx, lockFile); err != nil {
		return nil, nil, errors.Join(err, unlock())
	}
	b.abortIncompleteUploads(ctx)

	return locked, unlock, nil
}

// createLockFile claims the target, writes a lock file with a random name, and returns that name.
func (b *bucket) createLockFile(ctx context.Context) (string, error) {
	if err := b.claim(ctx); err != nil {
		return "", err
	}

	name := path.Join(locksFolder, uuid.NewString())
	return name, write(ctx, b, name, nil)
}

// renew updates the modification time of this process's lock file. It fails only if the file has been removed.
func (b *bucket) renew(ctx context.Context, lockFile string) error {
	if _, err := read(ctx, b, lockFile); errors.Is(err, fs.ErrNotExist) {
		return errors.New("this backup was paused for so long that another one took over its lock; " +
			"run the backup again")
	}

	_ = write(ctx, b, lockFile, nil) // The lock lasts long enough for the next renewal to try again.
	return nil
}

// checkOtherLocks fails if another process holds a lock, and removes the stale lock files of killed processes.
func (b *bucket) checkOtherLocks(ctx context.Context, ownLockFile string) error {
	renewedAt := make(map[string]time.Time)
	for object := range b.objects(ctx, locksFolder, true) {
		if object.Err != nil {
			return object.Err
		}

		name := strings.TrimPrefix(b.relative(object.Key), locksFolder+"/")
		if uuid.Validate(name) == nil {
			renewedAt[object.Key] = object.LastModified
		}
	}

	// The local clock may differ from the server's, so take the current time from the lock file that was just written.
	now := renewedAt[b.key(ownLockFile)]
	delete(renewedAt, b.key(ownLockFile))

	for key, renewed := range renewedAt {
		if now.Sub(renewed) < lockTTL {
			return fmt.Errorf("another backup is writing to %s%s/%s, or was killed less than %v ago",
				s3Scheme, b.name, b.folder, lockTTL)
		}

		if err := b.RemoveObject(ctx, b.name, key, minio.RemoveObjectOptions{}); err != nil {
			return err
		}
	}

	return nil
}

// abortIncompleteUploads discards unfinished multipart uploads of blobs, which are left behind when a process is
// killed. It ignores errors, because not every server can list uploads, and a leftover upload only wastes space.
func (b *bucket) abortIncompleteUploads(ctx context.Context) {
	for upload := range b.Client.ListIncompleteUploads(ctx, b.name, b.key("blobs")+"/", true) {
		_, isBlob := blobOf(b.relative(upload.Key))
		if isBlob && upload.Err == nil {
			_ = b.RemoveIncompleteUpload(ctx, b.name, upload.Key)
		}
	}
}
