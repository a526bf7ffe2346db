package backup

import (
	"archive/tar"
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

const (
	timeFormat  = "2006-01-02T150405Z" // of the names of points
	stateFile   = "state.zst"
	listFile    = "blobs.zst"
	summaryFile = "summary.json"
)

// files stores files with names such as blobs/sha256/HEX.
type files interface {
	// open returns a file's content. The error wraps fs.ErrNotExist if there is no such file.
	open(ctx context.Context, name string) (io.ReadCloser, error)
	// write stores the size bytes that fill writes, durably and as a whole. If fill fails, it stores nothing.
	write(ctx context.Context, name string, size int64, fill func(io.Writer) error) error
	// list returns the names in a folder, and the sizes of files.
	list(ctx context.Context, folder string) (map[string]int64, error)
	// remove removes a file, or an empty folder if the name ends with a slash. It leaves anything else, without an error.
	remove(ctx context.Context, name string) error
	// lock marks the place as Pier's, and removes what killed processes left. It fails if another process is writing,
	// and with a *disk.ForeignError if the place has other files and no mark. The returned context ends if the lock is
	// lost.
	lock(ctx context.Context) (locked context.Context, unlock func() error, err error)
}

// Target is where backups are.
type Target struct {
	files
	keys
	copies int    // of blobs at a time
	name   string // for errors
}

// Options are the keys of an encrypted target.
type Options struct {
	EncryptTo []string // recipients such as age1…, for writing
	Identity  string   // a file with age identities, for reading
	// Dial connects to S3; nil uses the machine's network.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// Open returns the target at s3://BUCKET/PATH, or in a directory, which need not exist yet. The server and credentials
// of S3 come from the variables and files of AWS's tools.
func Open(target string, o Options) (*Target, error) {
	if info, err := os.Stat(target); target == "-" || err == nil && !info.IsDir() {
		return nil, fmt.Errorf("%s isn't a directory; unpack an archive with `tar -x`, and give its directory", target)
	}
	k, err := o.parse()
	if err != nil {
		return nil, err
	}
	if strings.HasPrefix(target, scheme) {
		b, err := o.openBucket(target)
		return &Target{files: b, keys: k, copies: copies, name: target}, err
	}
	if kind, _, isURL := strings.Cut(target, "://"); isURL && !strings.Contains(kind, "/") {
		return nil, fmt.Errorf("%s:// is not supported; use a directory or s3://BUCKET/PATH", kind)
	}
	return &Target{files: directory(target), keys: k, copies: copies, name: target}, nil
}

// Archive returns a target that writes one backup to w, as a tar archive of a directory with backups. It copies one
// blob at a time, since other downloads would have to pause meanwhile, and nodes end downloads that pause.
func Archive(w io.Writer, o Options) (*Target, error) {
	k, err := o.parse()
	return &Target{files: archive{tar.NewWriter(w)}, keys: k, copies: 1}, err
}

// Point is one backup: the content of a cluster at a point in time.
type Point struct {
	Time         time.Time `json:"time"`
	Cluster      string    `json:"cluster"` // its ID
	Repositories uint64    `json:"repositories"`
	Tags         uint64    `json:"tags"`
	NewFiles     int       `json:"new_files"` // that the target lacked before
	NewBytes     int64     `json:"new_bytes"`
	// Missing are layers and manifests of images that no node had.
	Missing []digest.Digest `json:"missing,omitempty"`
	// Damaged says that the summary is damaged. Then only Time is known. The rest of the backup may be intact.
	Damaged bool `json:"damaged,omitempty"`
}

func (p Point) file(name string) string {
	return path.Join("points", p.Time.UTC().Format(timeFormat), name)
}

// isPointName reports whether a backup could have made a folder of that name in points/.
func isPointName(name string) bool {
	t, err := time.Parse(timeFormat, name)
	return err == nil && t.Format(timeFormat) == name
}

// blobOf returns the blob that a file below blobs/ belongs to. It returns false unless a backup could have made that
// name.
func blobOf(name string) (digest.Digest, bool) {
	hex, _, _ := strings.Cut(path.Base(name), ".")
	b := digest.NewDigestFromEncoded(digest.Algorithm(path.Base(path.Dir(name))), hex)
	if b.Validate() != nil {
		return "", false
	}
	file := blobFile(b)
	return b, slices.Contains([]string{file, file + suffix, file + damaged}, strings.TrimSuffix(name, disk.TempSuffix))
}

// removeFolder removes the named files of a folder in their order, and then the folder if it is empty.
func removeFolder(ctx context.Context, from files, folder string, names ...string) error {
	for _, name := range names {
		if err := from.remove(ctx, path.Join(folder, name)); err != nil {
			return err
		}
	}
	return from.remove(ctx, folder+"/")
}

func blobFolders() []string { return []string{"blobs/sha256", "blobs/sha512"} }

func blobFile(b digest.Digest) string { return path.Join("blobs", string(b.Algorithm()), b.Encoded()) }

// Points lists the points, the oldest first. It is an error if there is none: the path may be wrong.
func (t *Target) Points(ctx context.Context) ([]Point, error) {
	names, err := t.list(ctx, "points")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list the backups at %s: %w", t.name, err)
	}
	var out []Point
	for name := range names {
		if !isPointName(name) {
			continue
		}
		var p Point
		data, err := read(ctx, t, path.Join("points", name, summaryFile))
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
			continue
		}
		if err == nil && json.Unmarshal(data, &p) != nil {
			err = ErrDamaged
		}
		if errors.Is(err, ErrDamaged) {
			p = Point{Damaged: true}
			p.Time, err = time.Parse(timeFormat, name)
		}
		if err != nil {
			return nil, fmt.Errorf("read the backup %s: %w", name, err)
		}
		out = append(out, p)
	}
	if len(out) == 0 {
		return nil, t.noBackup()
	}
	slices.SortFunc(out, func(a, b Point) int { return a.Time.Compare(b.Time) })
	return out, nil
}

func (t *Target) noBackup() error {
	return fmt.Errorf("there is no backup at %s; check the path", t.name)
}

// ReadBlob writes a blob to w. The caller must check the digest. The error wraps fs.ErrNotExist if the target lacks the
// blob, but not if the target has no backup at all: perhaps its disk isn't mounted. The error wraps ErrDamaged if the
// file can't be decrypted or has an unreadable sector.
func (t *Target) ReadBlob(ctx context.Context, b digest.Digest, w io.Writer) error {
	from, err := t.decrypted(ctx)
	if err != nil {
		return err
	}
	err = copyFile(ctx, w, from, blobFile(b))
	if errors.Is(err, fs.ErrNotExist) {
		if points, failed := t.list(ctx, "points"); failed != nil || len(points) == 0 {
			return t.noBackup()
		}
	}
	return err
}

func copyFile(ctx context.Context, w io.Writer, from files, name string) error {
	f, err := from.open(ctx, name)
	if err != nil {
		return err
	}
	_, err = io.Copy(w, f)
	return errors.Join(err, f.Close())
}

// maxRead limits the memory that read takes, since a node may read from a server that others control. All files that
// are read with this function are smaller.
const maxRead = 32 << 20

func read(ctx context.Context, from files, name string) ([]byte, error) {
	f, err := from.open(ctx, name)
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(io.LimitReader(f, maxRead+1))
	if err == nil && len(data) > maxRead {
		err = fmt.Errorf("%s is too large", name)
	}
	return data, errors.Join(err, f.Close())
}

func write(ctx context.Context, to files, name string, data []byte) error {
	return to.write(ctx, name, int64(len(data)), func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// decompress calls fn with the content of a compressed file. The file itself is never empty, see spool.
func decompress(ctx context.Context, from files, name string, fn func(io.Reader) error) error {
	f, err := from.open(ctx, name)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	in := bufio.NewReader(f)
	if _, err := in.Peek(1); errors.Is(err, io.EOF) {
		return fmt.Errorf("%s is empty: %w", name, ErrDamaged)
	}
	z, err := zstd.NewReader(in)
	if err != nil {
		return err
	}
	defer z.Close()
	return fn(z)
}

// blobs calls fn for each blob and manifest of a point, with its size.
func (t *Target) blobs(ctx context.Context, p Point, fn func(b digest.Digest, size int64) error) error {
	return t.readList(ctx, p.file(listFile), fn)
}

// readList calls fn for each line of a point's list of blobs.
func (t *Target) readList(ctx context.Context, name string, fn func(b digest.Digest, size int64) error) error {
	return decompress(ctx, t, name, func(r io.Reader) error {
		for lines := bufio.NewScanner(r); ; {
			if !lines.Scan() {
				return lines.Err()
			}
			var b digest.Digest
			var size int64
			if _, err := fmt.Sscan(lines.Text(), &b, &size); err != nil {
				return fmt.Errorf("the list of blobs: %w", err)
			}
			if err := b.Validate(); err != nil {
				return fmt.Errorf("the list of blobs: %w", err)
			}
			if err := fn(b, size); err != nil {
				return err
			}
		}
	})
}
