package backup

import (
	"cmp"
	"context"
	"crypto/sha1"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"time"
	"uuid"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/s3"
)

const (
	// copyTimeout is how long a snapshot copies blobs. It leaves out the rest.
	copyTimeout = 5 * time.Minute
	// maxMissing is how many missing blobs a snapshot lists, so that its summary stays readable.
	maxMissing = 10_000
)

// Snapshots implements bucket.Snapshots. A snapshot is a backup in the registry's own bucket, without the blobs that
// the bucket already has.
type Snapshots struct {
	From Source
	// State is the node's current state.
	State *fsm.State
	// Log tells whether this node still leads the cluster, and so may change the snapshots.
	Log Leadership
	// Key returns the key that authenticates a new snapshot.
	Key    func() []byte
	Logger *slog.Logger
	// TempDir exists only while a snapshot is taken, and holds a copy of the state.
	TempDir string
}

// Leadership has the methods of propose.Log that Snapshots needs.
type Leadership interface {
	Current(ctx context.Context) error
	Leading() bool
}

// checkLeader returns an error unless a quorum confirms that this node leads. After a pause, a deposed leader still
// believes that it leads, until it has heard from the other nodes.
func (s Snapshots) checkLeader(ctx context.Context) error {
	if err := s.Log.Current(ctx); err != nil {
		return err
	}
	if !s.Log.Leading() {
		return errors.New("this node is no longer the leader")
	}
	return nil
}

// snapshotRun holds what sets a running snapshot apart from a backup.
type snapshotRun struct {
	Snapshots
	prepare func(*fsm.Machine) (maxCopy int64, err error)

	// Blobs are copied until the deadline, if they have at most maxCopy bytes.
	deadline time.Time
	maxCopy  int64
}

// target returns the Target for the snapshots' folder. All nodes of a cluster use the same lock there. Its name
// changes daily, because some stores limit the versions of one object. The caller repeats a snapshot that fails, so the
// target has no retries.
func (s Snapshots) target(folder *s3.Folder, encryptTo []string) (*Target, error) {
	cluster, stateErr := s.State.Setting(fsm.SettingClusterID)
	backend := &bucket{Folder: folder, lockName: snapshotLockName(cluster, time.Now())}

	ageKeys, err := Options{EncryptTo: encryptTo}.parseKeys()
	t := &Target{files: backend, bucket: backend, keys: ageKeys, concurrency: defaultConcurrency, name: folder.String()}
	t.checkLeader = s.checkLeader
	return t, cmp.Or(stateErr, err)
}

// snapshotLockName returns the name of the lock that a cluster uses on a given day. All releases must agree on it. It
// is a UUID of version 5 in the nil namespace (RFC 9562, section 5.5), which package uuid can't generate.
func snapshotLockName(cluster string, now time.Time) string {
	namespace := uuid.Nil()
	hash := sha1.Sum(append(namespace[:], cluster+dayOf(now.UTC())...))

	name := uuid.UUID(hash[:])
	name[6] = name[6]&0x0f | 0x50 // the version
	name[8] = name[8]&0x3f | 0x80 // the variant
	return name.String()
}

// Check returns an error if the recipients are invalid, or differ from those of the folder's snapshots.
func (s Snapshots) Check(ctx context.Context, folder *s3.Folder, encryptTo []string) error {
	t, err := s.target(folder, encryptTo)
	if err != nil {
		return err
	}

	existing, err := t.protection(ctx)
	if err != nil {
		return err
	}

	if existing.check(t.names) != nil {
		return fmt.Errorf("the snapshots in %s aren't encrypted in this way; move that folder away first", folder)
	}
	return nil
}

// Take writes a snapshot, and returns its record without an index, and the layers and manifests that it lacks. It calls
// prepare with its copy of the state, and then copies the blobs of up to maxCopy bytes that have no object there. Take
// returns the errors of Target.Run, but leaves out a blob that it can't copy.
//
// Unlike a backup, a snapshot doesn't pause garbage collection.
func (s Snapshots) Take(
	ctx context.Context, folder *s3.Folder, encryptTo []string, prepare func(*fsm.Machine) (maxCopy int64, err error),
) (record fsm.RecordSnapshot, missing []digest.Digest, err error) {
	began := time.Now()
	t, err := s.target(folder, encryptTo)
	if err != nil {
		return record, nil, err
	}

	ctx, unlock, err := t.lock(ctx)
	if err != nil {
		return record, nil, err
	}
	defer func() { _ = unlock() }() // The next snapshot reuses a lock that is left behind.

	to, err := t.encrypted(ctx)
	if err != nil {
		return record, nil, err
	}

	r, err := t.newRun(ctx, to)
	if err != nil {
		return record, nil, err
	}
	r.snapshot = &snapshotRun{Snapshots: s, prepare: prepare}

	if err := errors.Join(os.RemoveAll(s.TempDir), os.Mkdir(s.TempDir, 0o700)); err != nil {
		return record, nil, err
	}
	defer func() { _ = os.RemoveAll(s.TempDir) }()

	point, err := t.complete(ctx, r, s.From, s.TempDir, func(int64, int64) {})
	if err != nil {
		return record, nil, err
	}

	// The duration decides when the next snapshot is due, which a slow layer must not put off.
	record.Took = time.Since(began) - r.blobTime
	record.Time = uint64(point.Time.UnixMilli())
	record.Missing = len(point.Missing)
	return record, point.Missing, s.replace(ctx, t, r.previous, point)
}

// replace removes the previous snapshot if the state has recorded it, and the next one supersedes it. After a rollback
// or a takeover, the previous snapshot may be the only one with later pushes.
func (s Snapshots) replace(ctx context.Context, t *Target, previous, next Point) error {
	progress, err := s.State.BucketProgress()
	if err != nil || progress.Snapshot.Index == 0 {
		return err
	}

	known := fsm.FromMillis(progress.Snapshot.Time)
	if previous.Time.After(known) {
		s.Logger.Warn("keeping a snapshot that this cluster doesn't know", "snapshot", previous.Time,
			"remedy", "if the nodes were rolled back, get the later pushes with `pier backup restore --at` within seven days")
	}

	if previous.Time.Equal(known) && next.supersedes(previous) {
		return t.removePoint(ctx, previous.folder())
	}
	return nil
}

// copyOrLeaveOut adds a blob to a snapshot if it can. A blob that it leaves out counts as missing only if an image
// still needs it, so that nobody can make a snapshot incomplete by deleting.
func (r *run) copyOrLeaveOut(ctx context.Context, state *fsm.State, blob model.Blob) error {
	s := r.snapshot
	copying, cancel := context.WithDeadline(ctx, s.deadline)
	defer cancel()

	if blob.Size <= s.maxCopy && copying.Err() == nil {
		open := func() (io.ReadCloser, error) { return s.From.OpenBlob(copying, blob.Digest) }
		if r.store(copying, blob.Digest, blob.Size, open) == nil {
			return nil
		}
	}

	if err := ctx.Err(); err != nil {
		return err
	}
	return r.leaveOut(state, blob.Digest)
}

// supersedes reports whether p is from the same cluster and day as previous, and lacks nothing that previous has.
func (p Point) supersedes(previous Point) bool {
	isNewLoss := func(d digest.Digest) bool { return !slices.Contains(previous.Missing, d) }
	isSameDay := dayOf(previous.Time) == dayOf(p.Time)
	return previous.Cluster == p.Cluster && isSameDay && !slices.ContainsFunc(p.Missing, isNewLoss)
}

// Exists reports whether the folder has all files of the snapshot with the given time. It returns the errors
// of the bucket.
func (s Snapshots) Exists(ctx context.Context, folder *s3.Folder, at time.Time) (bool, error) {
	t, err := s.target(folder, nil)
	if err != nil {
		return false, err
	}

	stored, err := listFolder(ctx, t, Point{Time: at}.folder())
	if err != nil {
		return false, err
	}

	has := func(name string) bool { return stored[name] > 0 }
	return has(summaryFile) && has(listFile) && (has(stateFile) || has(stateFile+ageSuffix)), nil
}

// Expire keeps the snapshots of the last seven days, whichever cluster has written them, and the last complete one. It
// returns the errors of Target.Expire.
func (s Snapshots) Expire(ctx context.Context, folder *s3.Folder) error {
	t, err := s.target(folder, nil)
	if err != nil {
		return err
	}
	return t.Expire(ctx, Keep{days: 7}, anyCluster)
}
