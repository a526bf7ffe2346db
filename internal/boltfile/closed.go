package boltfile

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"pier/internal/disk"
)

const (
	// MarkerSuffix is appended to the path of a database to name its marker, a file that says in which condition the
	// database was closed.
	MarkerSuffix = "-closed"

	// DamagedSuffix is appended to the path of a damaged file that a repair has replaced, and has kept for a diagnosis.
	DamagedSuffix = ".damaged"

	// LargeSize is the size in bytes from which reading a whole database delays a start noticeably.
	LargeSize = 32 << 20
)

// marker is the content of a marker file. Losing it is harmless, because the database is then checked in full.
type marker struct {
	Fingerprint string `json:"fingerprint"`
	Damage      string `json:"damage,omitempty"`
}

// MarkClean records that the database at path has passed a check, and has been closed without any failed write since.
// It does nothing if the database is smaller than minSize bytes. It fails if the marker can't be written.
func MarkClean(path string, minSize int64) error {
	info, err := os.Stat(path)
	if err != nil || info.Size() < minSize {
		return err
	}

	return writeMarker(path, "")
}

// MarkDamaged makes Check refuse a closed database for as long as the file stays unchanged. This is needed after a
// failed DeferredCheck, because writes may have copied the damaged data to well-formed pages. MarkDamaged fails if the
// marker can't be written.
func MarkDamaged(damage *DamagedError) error { return writeMarker(damage.Path, damage.Reason.Error()) }

// TakeClean reports whether the database at path is still exactly the file that MarkClean saw. If so, it durably
// removes the marker, so that a later crash isn't mistaken for a clean stop. Call it before opening the database.
func TakeClean(path string) bool {
	m, ok := readMarker(path)
	if !ok || m.Damage != "" {
		return false
	}

	if err := os.Remove(path + MarkerSuffix); err != nil {
		return false
	}

	return disk.SyncDir(filepath.Dir(path)) == nil
}

// markedDamage returns the *DamagedError that MarkDamaged has recorded for the database at path, if there is one.
func markedDamage(path string) error {
	m, ok := readMarker(path)
	if !ok || m.Damage == "" {
		return nil
	}

	return &DamagedError{Path: path, Reason: fmt.Errorf("%s, as recorded in %s", m.Damage, path+MarkerSuffix)}
}

func writeMarker(path, damage string) error {
	current, err := fingerprint(path)
	if err != nil {
		return err
	}

	return disk.WriteFile(path+MarkerSuffix, func(f *os.File) error {
		return json.NewEncoder(f).Encode(marker{Fingerprint: current, Damage: damage})
	})
}

// readMarker returns the marker of the database at path, or false if no marker matches the file as it is now.
func readMarker(path string) (marker, bool) {
	data, err := os.ReadFile(path + MarkerSuffix)
	if err != nil {
		return marker{}, false
	}

	var m marker
	if err := json.Unmarshal(data, &m); err != nil {
		return marker{}, false
	}

	current, err := fingerprint(path)
	return m, err == nil && current == m.Fingerprint
}

// fingerprint identifies one version of one database file. The inode and its change time reveal copies and writes by
// any program. The checksum covers the meta pages, which change with every transaction, and the freelist, in which
// damage would make the very first write overwrite pages that are in use.
func fingerprint(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()

	var stat unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &stat); err != nil {
		return "", err
	}

	checksum := crc32.NewIEEE()
	if err := copyMetaAndFreelist(checksum, f); err != nil {
		return "", err
	}

	return fmt.Sprintf("%d %d %d %08x", stat.Ino, stat.Size, stat.Ctim.Nano(), checksum.Sum32()), nil
}

// copyMetaAndFreelist writes the two meta pages of a database to w, followed by its current freelist if it has one.
func copyMetaAndFreelist(w io.Writer, f *os.File) error {
	first := make([]byte, metaSize)
	if _, err := f.ReadAt(first, 0); err != nil {
		return err
	}
	pageSize := int64(binary.NativeEndian.Uint32(first[metaPageSize:]))

	second := make([]byte, metaSize)
	if _, err := f.ReadAt(second, pageSize); err != nil {
		return err
	}

	_, firstErr := w.Write(first)
	_, secondErr := w.Write(second)
	if err := errors.Join(firstErr, secondErr); err != nil {
		return err
	}

	current := rawPage(first)
	if rawPage(second).transaction() > current.transaction() {
		current = second
	}
	if current.freelist() == math.MaxUint64 {
		return nil
	}

	offset := int64(current.freelist()) * pageSize
	header := make(rawPage, headerSize)
	if _, err := f.ReadAt(header, offset); err != nil {
		return err
	}

	size := int64(header.overflow()+1) * pageSize
	_, err := io.Copy(w, io.NewSectionReader(f, offset, size))
	return err
}
