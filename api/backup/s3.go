package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"
	"uuid"

	"pier/internal/disk"
	"pier/internal/s3"
	"pier/internal/wait"
)

// bucket is the backend that stores backups in an S3 bucket. Each file is an object.
type bucket struct {
	*s3.Folder
	// lockName, unless it is empty, is the UUID of a lock that replaces any earlier one of the same writer.
	lockName string
	// lockFile is the name of the lock file that lock has last acquired.
	lockFile string
	retries  retries
	stats    *s3.Stats // nil without retries
}

// quickAttempts lets the S3 library repeat one request, such as a page of a listing, before the retry policy steps in.
const quickAttempts = 3

// openBucket creates the backend for a URL of the form s3://BUCKET/PATH. It sends no requests.
func (o Options) openBucket(target string) (_ *bucket, err error) {
	b := &bucket{retries: o.retries(), stats: new(s3.Stats)}
	b.Folder, err = s3.Open(target, s3.Options{Dial: o.Dial, Stats: b.stats, Attempts: quickAttempts})
	return b, err
}

// retry applies the retry policy, unless the store has never responded. The endpoint is then probably wrong.
func (b *bucket) retry(ctx context.Context, try func() error) error {
	if b.retries == 0 {
		return try()
	}

	return b.retries.do(ctx, func() error {
		err := try()
		if _, isUnreachable := errors.AsType[*url.Error](err); isUnreachable && !b.stats.HasSucceeded() {
			return finalError{err}
		}
		return err
	})
}

func (b *bucket) open(ctx context.Context, name string) (io.ReadCloser, error) {
	reader := &resumingReader{ctx: ctx, bucket: b, name: name}
	if err := b.retry(ctx, reader.connect); err != nil {
		return nil, err
	}
	return reader, nil
}

func (b *bucket) write(ctx context.Context, name string, size int64, fill func(io.Writer) error) error {
	// The download from the node stalls while a part is uploaded, and the node aborts a download that stalls for a
	// minute. Buffered parts are therefore as small as S3 allows.
	return b.Upload(ctx, name, size, nil, fill)
}

// touch writes an empty object.
func (b *bucket) touch(ctx context.Context, name string) error {
	return b.retry(ctx, func() error { return b.Put(ctx, name, nil) })
}

// walk calls visit for each object in a folder and its subfolders, until visit returns false. After a failure, the
// listing starts again, so visit may see an object twice.
func (b *bucket) walk(ctx context.Context, folder string, visit func(s3.Entry) bool) error {
	return b.retry(ctx, func() error {
		for object, err := range b.List(ctx, folder, true) {
			if err != nil {
				return err
			}

			// Web consoles create empty objects to represent folders.
			isFolder := object.Name == "" || strings.HasSuffix(object.Name, "/")
			if !isFolder && !visit(object) {
				break
			}
		}
		return nil
	})
}

// scan derives the subfolders from the objects in them, because a versioned bucket of MinIO keeps listing the folders
// of deleted objects.
func (b *bucket) scan(ctx context.Context, folder string, visit func(name string, size int64)) error {
	return b.walk(ctx, folder, func(object s3.Entry) bool {
		name, _, isNested := strings.Cut(strings.TrimPrefix(object.Name, folder+"/"), "/")
		if isNested {
			object.Size = 0
		}

		if name != "" {
			visit(name, object.Size)
		}
		return true
	})
}

func (b *bucket) remove(ctx context.Context, name string) error {
	if strings.HasSuffix(name, "/") {
		return nil // In S3, a folder disappears together with its last object.
	}
	return b.retry(ctx, func() error { return b.Delete(ctx, name) })
}

// claim writes Pier's marker file, as disk.Claim does for a directory. It returns a *disk.ForeignError if the target
// has no marker file, and contains anything but Pier's backups.
func (b *bucket) claim(ctx context.Context) error {
	const mark = string(disk.BackupMark)

	if _, err := read(ctx, b, mark); !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	// The marker is the oldest object, so a lifecycle rule deletes it first.
	var foreign, blob string
	hasOwnFiles := false

	err := b.walk(ctx, "", func(object s3.Entry) bool {
		_, isBlob := blobOf(object.Name)
		switch {
		case isBlob && slices.Contains(blobFolders(), path.Dir(object.Name)):
			blob = object.Name
		case isOwnFile(object.Name):
			hasOwnFiles = true
		case object.Name != recipientsFile:
			foreign = object.Name
		}
		return foreign == ""
	})
	if err != nil {
		return err
	}

	// Other programs name their blobs in the same way, but not inside the registry's own prefix.
	if isSnapshots := b.lockName != ""; !hasOwnFiles && !isSnapshots {
		foreign = cmp.Or(foreign, blob)
	}
	if foreign != "" {
		return &disk.ForeignError{Place: b.String(), File: foreign, Mark: disk.BackupMark}
	}

	return b.touch(ctx, mark)
}

// isOwnFile reports whether only Pier would give a file this name.
func isOwnFile(name string) bool {
	folder, file := path.Split(name)
	_, uuidErr := uuid.Parse(file)
	isLock := folder == locksFolder+"/" && uuidErr == nil
	isOfBackup := strings.HasPrefix(folder, "points/") && slices.Contains(pointFiles, file)

	return isLock || isOfBackup || name == string(disk.BackupMark)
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

		return errors.Join(lostErr, b.removeLockFile(ctx, lockFile))
	}

	if err := b.checkOtherLocks(ctx, lockFile); err != nil {
		return nil, nil, errors.Join(err, unlock())
	}
	b.lockFile = lockFile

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

	name := path.Join(locksFolder, cmp.Or(b.lockName, uuid.New().String()))
	return name, b.touch(ctx, name)
}

// removeLockFile tries for a while even after a refusal or a cancellation, because the file would block the next run.
func (b *bucket) removeLockFile(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()

	err := b.Delete(ctx, name)
	if err == nil || b.retries == 0 {
		return err
	}

	if wait.Retry(ctx, time.Second, func() bool { return b.Delete(ctx, name) == nil }) == nil {
		return nil
	}
	return fmt.Errorf("the target stays locked for %v: %w", lockTTL, err)
}

var errLockLost = errors.New("this backup was paused for so long that another one took over its lock; " +
	"run the backup again")

// checkOwnLock returns errLockLost if a lock file has been removed.
func (b *bucket) checkOwnLock(ctx context.Context, lockFile string) error {
	_, err := read(ctx, b, lockFile)
	if errors.Is(err, fs.ErrNotExist) {
		return errLockLost
	}
	return err
}

// renew updates the modification time of this process's lock file. It fails only if the file has been removed.
func (b *bucket) renew(ctx context.Context, lockFile string) error {
	if err := b.checkOwnLock(ctx, lockFile); errors.Is(err, errLockLost) {
		return err
	}

	_ = write(ctx, b, lockFile, nil) // The lock lasts long enough for the next renewal to try again.
	return nil
}

// checkOtherLocks fails if another process holds a lock, and removes the stale lock files of killed processes.
func (b *bucket) checkOtherLocks(ctx context.Context, ownLockFile string) error {
	renewedAt := make(map[string]time.Time)
	err := b.walk(ctx, locksFolder, func(object s3.Entry) bool {
		if isOwnFile(object.Name) {
			renewedAt[object.Name] = object.Modified
		}
		return true
	})
	if err != nil {
		return err
	}

	// The local clock may differ from the server's, so take the current time from the lock file that was just written.
	now := renewedAt[ownLockFile]
	delete(renewedAt, ownLockFile)

	for name, renewed := range renewedAt {
		if now.Sub(renewed) < lockTTL {
			return fmt.Errorf("another backup is writing to %s%s/%s, or was killed less than %v ago",
				s3.Scheme, b.Bucket, b.Path, lockTTL)
		}

		if err := b.remove(ctx, name); err != nil {
			return err
		}
	}

	return nil
}
