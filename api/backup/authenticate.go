package backup

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"
)

// ErrUnauthenticated means that a snapshot may have been written by someone who doesn't have the cluster secret.
var ErrUnauthenticated = errors.New("can't be authenticated")

// Trust says which snapshots may be restored. It doesn't apply to full backups.
type Trust struct {
	// SnapshotKeys are derived from the cluster secrets. A snapshot has to match one of them.
	SnapshotKeys [][]byte
	// OldSnapshotKeys come from the secrets that a rotation has replaced. Earlier snapshots need them, so they are
	// accepted too. They may have leaked, however, so they prove nothing.
	OldSnapshotKeys [][]byte
	// Unauthenticated accepts any snapshot.
	Unauthenticated bool
}

// mac returns the HMAC-SHA256 of a snapshot. It covers the time, so that an old snapshot can't pose as a new one. The
// state in turn has the digests of all blobs.
func (p Point) mac(key []byte) []byte {
	mac := hmac.New(sha256.New, key)
	_, _ = fmt.Fprintf(mac, "%d %q %q %q", p.Time.Unix(), p.Cluster, p.State, p.Missing)
	return mac.Sum(nil)
}

// holdsSnapshots reports whether the target is the snapshots' folder of a bucket, or of a bucket's copy on a disk. The
// name is enough, because a forger controls all contents.
func (t *Target) holdsSnapshots() bool {
	if t.bucket != nil {
		return path.Base(t.bucket.Path) == "snapshots"
	}

	dir, _ := filepath.Abs(t.name) // Without a working directory, the target can't be read either.
	_, err := os.Stat(filepath.Join(dir, "..", "pier-bucket.mark"))
	return err == nil || filepath.Base(dir) == "snapshots"
}

// checkName refuses to start a series of backups that a restore would take for forged snapshots. A series that an
// earlier version has started may continue.
func (t *Target) checkName(ctx context.Context) error {
	if t.isArchive || !t.holdsSnapshots() {
		return nil
	}

	newest, err := t.Find(ctx, time.Time{})
	if errors.Is(err, errNoBackup) || newest.MAC != nil {
		return fmt.Errorf("a restore would take %s for the snapshots of a registry's bucket, and refuse it; "+
			"choose a target that isn't named snapshots, and isn't inside a copy of such a bucket", t.name)
	}
	return err
}

// IsAuthenticated reports whether a restore proves that a holder of the current secret has written a backup. Only
// snapshots have such a proof.
func (t *Target) IsAuthenticated(p Point) bool {
	return !t.trust.Unauthenticated && slices.ContainsFunc(t.trust.SnapshotKeys, p.matches)
}

func (p Point) matches(key []byte) bool { return hmac.Equal(p.MAC, p.mac(key)) }

// authenticate returns ErrUnauthenticated for a snapshot whose summary matches none of the keys. extractState then
// compares the state with that summary.
func (t *Target) authenticate(p Point) error {
	isSnapshot := t.holdsSnapshots() || p.MAC != nil
	matchesOldKey := slices.ContainsFunc(t.trust.OldSnapshotKeys, p.matches)
	if !isSnapshot || t.trust.Unauthenticated || t.IsAuthenticated(p) || matchesOldKey {
		return nil
	}

	reason := "it was written with another cluster secret, as after `pier cluster secret rotate`, or it is forged"
	switch {
	case p.MAC == nil:
		reason = "it is an ordinary backup in a folder named snapshots, was written by Pier 0.3.0, or is forged"
	case len(t.trust.SnapshotKeys) == 0:
		reason = "set PIER_CLUSTER_SECRET_FILE to a readable file with the cluster secret"
	}
	return fmt.Errorf("the snapshot of %s %w: %s; if you trust everyone who could write to the bucket, "+
		"restore it with --allow-unauthenticated", p.Time.Format(time.RFC3339), ErrUnauthenticated, reason)
}
