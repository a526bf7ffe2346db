package backup

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
	"pier/internal/s3"
)

// Each backup is a folder under points/. The folder's name is the backup's time in timeFormat, and the folder contains
// these three files.
const (
	timeFormat  = "2006-01-02T150405Z"
	stateFile   = "state.zst"
	listFile    = "blobs.zst"
	summaryFile = "summary.json"
)

// pointFiles lists the possible files in a backup's folder, the summary first.
var pointFiles = []string{summaryFile, listFile, stateFile, stateFile + ageSuffix}

// files is the storage backend of a target. File names are slash-separated paths, such as blobs/sha256/HEX.
type files interface {
	// open returns the contents of a file, or fs.ErrNotExist if there is no such file.
	open(ctx context.Context, name string) (io.ReadCloser, error)

	// write stores a file atomically and durably. fill must write exactly size bytes. If fill fails, nothing is stored.
	// Unlike the other methods, write leaves retries to its caller, because fill may not work twice.
	write(ctx context.Context, name string, size int64, fill func(io.Writer) error) error

	// scan calls visit with the name and the size in bytes of each entry in a folder, in any order. It may repeat an
	// entry.
	scan(ctx context.Context, folder string, visit func(name string, size int64)) error

	// remove deletes a file, or an empty folder if the name ends with a slash. If the name refers to anything else,
	// remove does nothing and returns nil.
	remove(ctx context.Context, name string) error

	// lock acquires exclusive write access. It also writes Pier's marker file, and cleans up after killed processes.
	// The returned context is canceled if the lock is lost.
	//
	// lock fails if another process is writing, and returns a *disk.ForeignError if the target contains other files but
	// no marker file.
	lock(ctx context.Context) (locked context.Context, unlock func() error, err error)
}

// listFolder maps the name of each entry in a small folder to its size in bytes.
func listFolder(ctx context.Context, in files, folder string) (map[string]int64, error) {
	sizes := make(map[string]int64)
	err := in.scan(ctx, folder, func(name string, size int64) { sizes[name] = size })
	return sizes, err
}

// Target is a place that holds backups. Create one with Open or Archive.
type Target struct {
	files
	keys
	concurrency int    // how many blobs a backup copies in parallel
	name        string // the target's path or URL, for use in error messages
	trust       Trust
	retries     retries

	bucket    *bucket // the same as files if the target is in S3, and otherwise nil
	isArchive bool
	// checkLeader is set for a bucket's snapshots, whose lock all nodes share. It fails unless this node leads.
	checkLeader func(context.Context) error

	// OnStep, unless it is nil, is told about the work that a Progress callback doesn't cover.
	OnStep StepProgress
	// OnWarning, unless it is nil, is told about a repair that the user should know of.
	OnWarning func(text string)
	// Approve, unless it is nil, can stop RestoreRepositories before it changes anything; see transfer.Options.
	Approve func(repos []string) error
}

// Options configures the encryption of a target and the connection to it. All fields are optional.
type Options struct {
	Trust
	// EncryptTo lists the age recipients (public keys such as "age1…") to which new backups are encrypted.
	EncryptTo []string
	// Identity is the path of a file with the age identities (private keys) that decrypt the backups.
	Identity string
	// Dial opens the connections to S3. If it is nil, the default dialer is used.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// FailFast turns off the retries after temporary faults, for callers that have a client waiting.
	FailFast bool
}

func (o Options) retries() retries {
	if o.FailFast {
		return 0
	}
	return defaultRetries
}

// Open returns the Target for a backup location, which is either s3://BUCKET/PATH or a directory. The directory doesn't
// have to exist yet. The S3 endpoint and credentials come from the standard AWS environment variables and files.
//
// Open doesn't contact the target. It fails only if the location, the S3 settings or the keys are invalid.
func Open(target string, o Options) (*Target, error) {
	info, err := os.Stat(target)
	isFile := err == nil && !info.IsDir()
	if isFile || target == "-" {
		return nil, fmt.Errorf("%s isn't a directory; unpack an archive with `tar -x`, and use that directory", target)
	}

	ageKeys, err := o.parseKeys()
	if err != nil {
		return nil, err
	}

	t := &Target{keys: ageKeys, concurrency: defaultConcurrency, name: target, trust: o.Trust, retries: o.retries()}

	if strings.HasPrefix(target, s3.Scheme) {
		t.bucket, err = o.openBucket(target)
		if err != nil {
			return nil, err
		}

		t.files = t.bucket
		return t, nil
	}

	if otherScheme, _, isURL := strings.Cut(target, "://"); isURL && !strings.Contains(otherScheme, "/") {
		return nil, fmt.Errorf("%s:// is not supported; use a directory or s3://BUCKET/PATH", otherScheme)
	}

	t.files = directory(target)
	return t, nil
}

// Archive returns a target that streams a single backup to w as a tar archive. Unpacking the archive yields a directory
// that Open accepts. Archive fails if the keys in o are invalid.
func Archive(w io.Writer, o Options) (*Target, error) {
	ageKeys, err := o.parseKeys()
	if err != nil {
		return nil, err
	}

	// An archive takes one file at a time. Parallel downloads would have to wait, and nodes abort stalled downloads.
	backend := archive{tar.NewWriter(w)}
	return &Target{files: backend, isArchive: true, keys: ageKeys, concurrency: 1, retries: o.retries()}, nil
}

// Expiry returns the result of s3.Folder.Expiry for the requests so far, or "" if the target isn't a bucket.
func (t *Target) Expiry() string {
	if t.bucket != nil {
		return t.bucket.Expiry()
	}
	return ""
}

// confirmLock returns an error unless this process, which has locked the target, may still change it. The renewal of a
// lock in S3 can't ensure that, because it notices a loss only some time after a pause. The lock of a directory
// outlasts any pause.
func (t *Target) confirmLock(ctx context.Context) error {
	if t.bucket == nil {
		return nil
	}
	if err := t.bucket.checkOwnLock(ctx, t.bucket.lockFile); err != nil {
		return err
	}

	if t.checkLeader == nil {
		return nil
	}
	return t.checkLeader(ctx)
}

// withoutRetries returns a copy of the target whose requests to S3 aren't repeated.
func (t *Target) withoutRetries() *Target {
	once := *t
	if t.bucket != nil {
		backend := *t.bucket
		backend.retries = 0
		once.bucket = &backend
		once.files = &backend
	}
	return &once
}

// Point describes one backup, which holds the contents of a cluster at a point in time. A Point is stored as JSON in
// the backup's summary file.
type Point struct {
	Time time.Time `json:"time"`
	// Cluster is the ID of the cluster that was backed up.
	Cluster      string `json:"cluster"`
	Repositories uint64 `json:"repositories"`
	Tags         uint64 `json:"tags"`
	// NewFiles and NewBytes count the blobs and manifests that this backup added to the target.
	NewFiles int   `json:"new_files"`
	NewBytes int64 `json:"new_bytes"`
	// Missing lists the layers and manifests that images refer to, but that couldn't be copied.
	Missing []digest.Digest `json:"missing,omitempty"`
	// DamagedInTrash lists the deleted manifests that are corrupt in this backup, so that their deletion can't be undone
	// after a restore.
	DamagedInTrash []digest.Digest `json:"damaged_in_trash,omitempty"`
	// State is the digest of a snapshot's uncompressed state, and MAC authenticates it. Full backups have neither.
	State digest.Digest `json:"state,omitempty"`
	MAC   []byte        `json:"mac,omitempty"`
	// Recipients repeats the target's recipients file, which may get lost. Version 0.4.0 doesn't write this field.
	Recipients []string `json:"recipients,omitempty"`
	// NotInLayouts names the images that the OCI layouts lack, for example because they are nested too deeply. Restores
	// don't use the layouts. Only Target.Run sets this field.
	NotInLayouts []string `json:"not_in_layouts,omitempty"`
	// Damaged reports that the summary file is corrupt, so that only Time is known. The backup itself may be intact.
	Damaged bool `json:"damaged,omitempty"`
}

// folder returns the path of the backup's folder within the target.
func (p Point) folder() string {
	return path.Join("points", p.Time.UTC().Format(timeFormat))
}

// file returns the path of one of the backup's files within the target.
func (p Point) file(name string) string {
	return path.Join(p.folder(), name)
}

// isPointName reports whether name has the format that Pier uses for the folders under points/.
func isPointName(name string) bool {
	t, err := time.Parse(timeFormat, name)
	return err == nil && t.Format(timeFormat) == name
}

// blobOf returns the digest of the blob that a file under blobs/ belongs to. The file may be the blob, its encrypted
// form, its damage marker, or a temporary file for one of these. For any other name, blobOf returns false.
func blobOf(name string) (digest.Digest, bool) {
	algorithm := digest.Algorithm(path.Base(path.Dir(name)))
	hex, _, _ := strings.Cut(path.Base(name), ".")

	d := digest.NewDigestFromEncoded(algorithm, hex)
	if !isDigest(d) {
		return "", false
	}

	file := blobFile(d)
	ownNames := []string{file, file + ageSuffix, file + damagedSuffix}
	return d, slices.Contains(ownNames, strings.TrimSuffix(name, disk.TempSuffix))
}

// removeFolder deletes the named files from a folder in the given order, and then the folder itself if it is empty.
func removeFolder(ctx context.Context, from files, folder string, names ...string) error {
	for _, name := range names {
		if err := from.remove(ctx, path.Join(folder, name)); err != nil {
			return err
		}
	}
	return from.remove(ctx, folder+"/")
}

func blobFolders() []string { return []string{"blobs/sha256", "blobs/sha512"} }

// blobFile returns the path of a blob or manifest within a target.
func blobFile(d digest.Digest) string {
	return path.Join("blobs", string(d.Algorithm()), d.Encoded())
}

// Points lists the completed backups in the target, oldest first. It returns an error if there are none, because that
// usually means that the path is wrong.
func (t *Target) Points(ctx context.Context) ([]Point, error) {
	return t.pointsBackTo(ctx, func(Point) bool { return false })
}

// pointsBackTo is like Points, but reads no summary older than the newest one for which isEnough returns true.
func (t *Target) pointsBackTo(ctx context.Context, isEnough func(Point) bool) ([]Point, error) {
	names, err := listFolder(ctx, t, "points")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list the backups at %s: %w", t.name, err)
	}

	var points []Point
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(names))) {
		if !isPointName(name) {
			continue
		}

		point, err := t.readSummary(ctx, name)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
			continue // Without a summary, this is an unfinished backup or an unrelated file.
		}
		if errors.Is(err, ErrDamaged) {
			point = Point{Damaged: true}
			point.Time, err = time.Parse(timeFormat, name)
		}
		if err != nil {
			return nil, fmt.Errorf("read the backup %s: %w", name, err)
		}

		points = append(points, point)
		if isEnough(point) {
			break
		}
	}

	if len(points) == 0 {
		return nil, t.noBackup()
	}

	slices.Reverse(points)
	return points, nil
}

// readSummary reads the summary of the backup in points/NAME. It returns ErrDamaged if the file is corrupt.
func (t *Target) readSummary(ctx context.Context, name string) (Point, error) {
	data, err := read(ctx, t, path.Join("points", name, summaryFile))
	if err != nil {
		return Point{}, err
	}

	var point Point
	if err := json.Unmarshal(data, &point); err != nil {
		return Point{}, ErrDamaged
	}

	// With a wrong time, a recent backup would expire as if it were an old one.
	if path.Base(point.folder()) != name {
		return Point{}, ErrDamaged
	}

	return point, nil
}

var errNoBackup = errors.New("there is no backup")

func (t *Target) noBackup() error {
	return fmt.Errorf("%w at %s; check the path", errNoBackup, t.name)
}

// ReadBlob copies a blob from the target to w, and decrypts it if necessary. The caller must verify the digest.
//
// ReadBlob returns ErrDamaged if the file can't be decrypted or has an unreadable sector, and fs.ErrNotExist if the
// target doesn't have the blob. A target without any backups yields a different error, since its disk may just be
// unmounted.
func (t *Target) ReadBlob(ctx context.Context, d digest.Digest, w io.Writer) error {
	from, err := t.decrypted(ctx)
	if err != nil {
		return err
	}

	err = copyFile(ctx, w, from, blobFile(d))
	if errors.Is(err, fs.ErrNotExist) {
		points, listErr := listFolder(ctx, t, "points")
		if s3.IsRequestError(listErr) {
			return listErr
		}
		if listErr != nil || len(points) == 0 {
			return t.noBackup()
		}
	}

	return err
}

// copyFile streams the contents of a stored file to w.
func copyFile(ctx context.Context, w io.Writer, from files, name string) error {
	f, err := from.open(ctx, name)
	if err != nil {
		return err
	}

	_, err = io.Copy(w, interruptible(ctx, f))
	return errors.Join(err, f.Close())
}

// interruptible returns a reader that fails once ctx is canceled, which a local file doesn't do by itself.
func interruptible(ctx context.Context, r io.Reader) io.Reader {
	return readerFunc(func(p []byte) (int, error) {
		if err := ctx.Err(); err != nil {
			return 0, err
		}

		return r.Read(p)
	})
}

// maxRead is the largest file, in bytes, that read loads into memory. Genuine files are smaller. The limit protects a
// node that reads from a server which someone else controls.
const maxRead = 32 << 20

// read returns the contents of a small stored file. It fails if the file is larger than maxRead.
func read(ctx context.Context, from files, name string) ([]byte, error) {
	f, err := from.open(ctx, name)
	if err != nil {
		return nil, err
	}

	data, err := io.ReadAll(io.LimitReader(f, maxRead+1))
	if err := errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	if len(data) > maxRead {
		return nil, fmt.Errorf("%s is too large", name)
	}

	return data, nil
}

func write(ctx context.Context, to files, name string, data []byte) error {
	return to.write(ctx, name, int64(len(data)), func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// put is write with retries.
func (t *Target) put(ctx context.Context, name string, data []byte) error {
	return t.retries.do(ctx, func() error { return write(ctx, t, name, data) })
}

// decompress calls fn with the decompressed contents of a zstd file. It returns ErrDamaged if the file is empty,
// because a backup writes at least one frame even when there is no data.
func decompress(ctx context.Context, from files, name string, fn func(io.Reader) error) error {
	f, err := from.open(ctx, name)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	source := &watchedReader{Reader: interruptible(ctx, f)}
	in := bufio.NewReader(source)
	if _, err := in.Peek(1); errors.Is(err, io.EOF) {
		return fmt.Errorf("%s is empty: %w", name, ErrDamaged)
	}

	decoder, err := zstd.NewReader(in)
	if err != nil {
		return err
	}

	err = fn(decoder)
	decoder.Close()
	return cmp.Or(source.err, err)
}

// watchedReader records why reading has failed. Decoders tend to report a broken connection as corrupt or short data.
type watchedReader struct {
	io.Reader
	err error // never io.EOF
}

func (r *watchedReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err != nil && err != io.EOF {
		r.err = err
	}
	return n, err
}

// blobs calls fn with the digest and size of each blob and manifest in a backup.
func (t *Target) blobs(ctx context.Context, p Point, fn func(b digest.Digest, size int64) error) error {
	return t.readList(ctx, p.file(listFile), fn)
}

// readList reads the file that lists a backup's blobs, and calls fn for each of its "DIGEST SIZE" lines.
func (t *Target) readList(ctx context.Context, name string, fn func(d digest.Digest, size int64) error) error {
	return decompress(ctx, t, name, func(r io.Reader) error {
		return parseList(r, fn)
	})
}

// parseList calls fn for each "DIGEST SIZE" line.
func parseList(r io.Reader, fn func(d digest.Digest, size int64) error) error {
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		name, sizeText, _ := strings.Cut(lines.Text(), " ")
		d := digest.Digest(name)

		size, err := strconv.ParseInt(sizeText, 10, 64)
		if err != nil || !isDigest(d) {
			return errors.Join(fmt.Errorf("parse the backup's list of blobs: line %q", lines.Text()), lines.Err())
		}

		if err := fn(d, size); err != nil {
			return err
		}
	}

	return lines.Err()
}

// appendListLine appends a line in the format that parseList reads.
func appendListLine(list []byte, d digest.Digest, size int64) []byte {
	list = append(list, d...)
	list = append(list, ' ')
	list = strconv.AppendInt(list, size, 10)
	return append(list, '\n')
}
