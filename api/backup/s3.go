package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"
	"time"

	"github.com/google/uuid"

	"pier/internal/disk"
	"pier/internal/s3"
)

// bucket is the backend that stores backups in an S3 bucket. Each file is an object.
type bucket struct {
	*s3.Folder
	// lockName, unless it is empty, is the UUID of a lock that replaces any earlier one of the same writer.
	lockName string
}

// openBucket creates the backend for a URL of the form s3://BUCKET/PATH. It sends no requests.
func (o Options) openBucket(target string) (*bucket, error) {
	folder, err := s3.Open(target, s3.Options{Dial: o.Dial})
	return &bucket{Folder: folder}, err
}

func (b *bucket) open(ctx context.Context, name string) (io.ReadCloser, error) {
	return b.Get(ctx, name, 0, 0)
}

func (b *bucket) write(ctx context.Context, name string, size int64, fill func(io.Writer) error) error {
	// The download from the node stalls while a part is uploaded, and the node aborts a download that stalls for a
	// minute. Buffered parts are therefore as small as S3 allows.
	return b.Upload(ctx, name, size, nil, fill)
}

func (b *bucket) scan(ctx context.Context, folder string, visit func(name string, size int64)) error {
	for object, err := range b.List(ctx, folder, false) {
		if err != nil {
			return err
		}
		visit(path.Base(object.Name), object.Size)
	}

	return nil
}

func (b *bucket) remove(ctx context.Context, name string) error {
	if strings.HasSuffix(name, "/") {
		return nil // In S3, a folder disappears together with its last object.
	}
	return b.Delete(ctx, name)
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

	for object, err := range b.List(ctx, "", true) {
		if err != nil {
			return err
		}
		if object.Name == "" || strings.HasSuffix(object.Name, "/") {
			continue // Web consoles create such empty objects to represent folders.
		}
		if isMarked() {
			return nil // Another process has claimed the target in the meantime.
		}

		return &disk.ForeignError{Place: b.String(), File: object.Name, Mark: disk.BackupMark}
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
		return nil, nil, fmt.Errorf("%s%s refuses even an empty file, which `pier backup create` needs to lock it; "+
			"raise the bucket's quota above its size, or free space on its server, and run this again with --keep: %w",
			s3.Scheme, b.Bucket, err)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("write to %s%s: %w", s3.Scheme, b.Bucket, err)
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

	b.AbortUploads(ctx, "blobs", func(name string, _ time.Time) bool {
		_, isBlob := blobOf(name)
		return isBlob
	})

	return locked, unlock, nil
}

// createLockFile claims the target, writes a lock file, and returns its name.
func (b *bucket) createLockFile(ctx context.Context) (string, error) {
	if err := b.claim(ctx); err != nil {
		return "", err
	}

	name := path.Join(locksFolder, cmp.Or(b.lockName, uuid.NewString()))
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
	for object, err := range b.List(ctx, locksFolder, true) {
		if err != nil {
			return err
		}

		name := strings.TrimPrefix(object.Name, locksFolder+"/")
		if uuid.Validate(name) == nil {
			renewedAt[object.Name] = object.Modified
		}
	}

	// The local clock may differ from the server's, so take the current time from the lock file that was just written.
	now := renewedAt[ownLockFile]
	delete(renewedAt, ownLockFile)

	for name, renewed := range renewedAt {
		if now.Sub(renewed) < lockTTL {
			return fmt.Errorf("another backup is writing to %s%s/%s, or was killed less than %v ago",
				s3.Scheme, b.Bucket, b.Path, lockTTL)
		}

		if err := b.Delete(ctx, name); err != nil {
			return err
		}
	}

	return nil
}
