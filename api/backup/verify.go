package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/s3"
)

// ErrDamaged reports that a file in a backup is corrupt: it no longer has the contents that were written.
var ErrDamaged = errors.New("damaged")

// damagedSuffix is the suffix of the empty marker file that Verify writes next to a corrupt blob. The marker tells the
// next backup to copy that blob again.
const damagedSuffix = ".damaged"

// verified wraps fill so that it returns ErrDamaged if the bytes that it writes don't match the digest.
func verified(d digest.Digest, fill func(io.Writer) error) func(io.Writer) error {
	return func(w io.Writer) error {
		digester := d.Algorithm().Digester()
		if err := fill(io.MultiWriter(w, digester.Hash())); err != nil {
			return err
		}

		if digester.Digest() != d {
			return ErrDamaged
		}

		return nil
	}
}

// Verification is the result of Verify: the number and total size of the blobs that it checked, and a description of
// each problem that it found.
type Verification struct {
	Files  int      `json:"files"`
	Bytes  int64    `json:"bytes"`
	Faults []string `json:"faults"`
	// Incomplete lists the images that were only partly cached when the newest backup was made, up to 1,000 tags for
	// each repository. They aren't faults of the backup, but can't be pulled without their upstream.
	Incomplete []string `json:"incomplete,omitempty"`
	// Unchecked says what the verification of snapshots has left out.
	Unchecked []string `json:"unchecked,omitempty"`
}

// Verify checks that every backup in the target can be restored. It restores each state to a temporary file, and checks
// each blob against its digest. It marks corrupt blobs, so that the next backup replaces them.
//
// Missing and corrupt data is reported in the result's Faults. Verify returns an error instead if it can't tell: if a
// request to the store fails, the key is missing, this version is too old, or ctx is canceled.
func (t *Target) Verify(ctx context.Context) (Verification, error) {
	from, err := t.decrypted(ctx)
	if err != nil {
		return Verification{}, err
	}

	points, err := t.Points(ctx)
	if err != nil {
		return Verification{}, errors.Join(err, ctx.Err())
	}

	ctx, abort := context.WithCancel(ctx)
	defer abort()

	v := &verifier{target: t, from: from, abort: abort}
	for _, p := range points {
		if ctx.Err() != nil {
			break
		}

		isNewest := !slices.ContainsFunc(points, func(other Point) bool { return other.Time.After(p.Time) })
		v.verifyPoint(ctx, p, isNewest)
	}

	if v.failure != nil {
		return v.result, fmt.Errorf("the verification is incomplete: %w", v.failure)
	}
	return v.result, ctx.Err()
}

// verifier collects the result of Verify. It reads each blob only once, however many backups share it.
type verifier struct {
	target  *Target
	from    files
	checked digestMap[bool]
	result  Verification

	failure error // the error that has ended the verification, and says nothing about the backups
	abort   context.CancelFunc
}

// note adds a fault to the result, unless the fault is nil. what names the file or backup that is affected.
func (v *verifier) note(what string, fault error) {
	if fault == nil || v.failure != nil {
		return
	}

	isOutage := s3.IsRequestError(fault) && !s3.IsArchived(fault) && !errors.Is(fault, ErrDamaged)
	if isOutage || errors.Is(fault, errNeedsKey) || errors.Is(fault, errOldCommand) {
		v.failure = fmt.Errorf("%s: %w", what, fault)
		v.abort()
		return
	}

	v.result.Faults = append(v.result.Faults, fmt.Sprintf("%s: %v", what, fault))
}

// verifyPoint verifies one backup: its summary, the blobs that it lists, and its state.
func (v *verifier) verifyPoint(ctx context.Context, p Point, isNewest bool) {
	name := p.Time.Format(time.RFC3339)
	if p.Damaged {
		v.note("the summary of "+name, ErrDamaged)
	}

	// Older snapshots may predate an upgrade or a new secret, and a restore doesn't choose them by itself.
	if err := v.target.authenticate(p); isNewest && len(v.target.trust.SnapshotKeys) > 0 {
		v.note("the newest snapshot", err)
	} else if err != nil {
		v.result.Unchecked = append(v.result.Unchecked, err.Error())
	}

	// The first pass only measures the work. The second pass reports a damaged list.
	var done, total int64
	_ = v.target.blobs(ctx, p, func(_ digest.Digest, size int64) error {
		total += size
		return ctx.Err()
	})

	step := "verifying the files of " + name

	var listed digestMap[bool]
	listErr := v.target.blobs(ctx, p, func(d digest.Digest, size int64) error {
		v.target.OnStep.report(done, total, step)
		done += size

		listed.set(d, true)
		v.verifyBlob(ctx, d, size)
		return ctx.Err()
	})
	v.note(name, listErr)

	state, closeState, err := v.target.openState(ctx, p)
	if err != nil {
		v.note("the state of "+name, err)
		return
	}

	// Opening the state has verified its checksum, but the backups of older versions have none.
	v.note("the state of "+name, state.CheckContext(ctx, func(done, total int64) {
		v.target.OnStep.report(done, total, "checking the records of "+name)
	}))

	// The listed blobs were checked above. A blob that the state needs but the list omits counts as lost even if its
	// file exists, because expiring other backups would delete that file.
	checkListed := func(_ context.Context, blob model.Blob) error {
		if listErr == nil && !listed.get(blob.Digest) {
			return fs.ErrNotExist
		}
		return nil
	}

	progress := func(done, total int64) { v.target.OnStep.report(done, total, "verifying the state of "+name) }
	lost, err := restoreBlobs(ctx, state.State, progress, checkListed)
	for _, d := range lost {
		v.note(d.String(), fmt.Errorf("an image in the backup of %s needs this blob, but the backup lacks it", name))
	}

	if isNewest {
		v.note("the state of "+name, v.listIncomplete(state.State))
		v.note("the layers of "+name, v.verifyObjects(ctx, state.State))
	}
	v.note("the state of "+name, errors.Join(err, closeState()))
}

// verifyObjects compares the objects that a snapshot relies on with the listing beside the snapshots' folder. It
// ignores the location in the state, so that it checks a copy of the bucket rather than the original.
func (v *verifier) verifyObjects(ctx context.Context, state *fsm.State) error {
	progress, err := state.BucketProgress()
	absent := progress.Stored.Count
	if err != nil || absent == 0 {
		return err
	}

	b := v.target.bucket
	if b == nil || !v.target.holdsSnapshots() {
		v.result.Unchecked = append(v.result.Unchecked, "the layers are in the registry's bucket, and weren't checked")
		return nil
	}
	v.result.Unchecked = append(v.result.Unchecked,
		"the layers in the bucket weren't read; only their listing was compared with the newest snapshot")

	var present digestMap[bool]
	layers := &bucket{Folder: b.Sub(".."), retries: b.retries, stats: b.stats}

	err = layers.walk(ctx, "blobs", func(entry s3.Entry) bool {
		v.target.OnStep.report(0, UnknownTotal, "listing the layers")

		key := model.ObjectKey(entry.Name)
		_, object, _ := state.Object(key.Digest()) // An unreadable record counts as absent.
		isIntact := object.Key == key && object.Size == entry.Size && object.Status == model.ObjectStored && !entry.Archived
		if isIntact && !present.get(key.Digest()) {
			present.set(key.Digest(), true)
			absent--
		}
		return true
	})
	if err != nil {
		return err
	}

	if absent > 0 {
		return fmt.Errorf("%d of %d are missing from the bucket, archived, or have the wrong size; "+
			"run `pier storage scrub --now`",
			absent, progress.Stored.Count)
	}
	return nil
}

// listIncomplete adds the tags for which a state has no complete platform to the result.
func (v *verifier) listIncomplete(state *fsm.State) error {
	const maxListed = 1000

	for name, err := range state.AllRepositories("", "") {
		if err != nil {
			return err
		}

		tagged, _, err := state.IncompleteImages(name, maxListed)
		if err != nil {
			return err
		}
		v.result.Incomplete = append(v.result.Incomplete, tagged...)
	}
	return nil
}

// verifyBlob checks a blob, unless it was already checked as part of another backup.
func (v *verifier) verifyBlob(ctx context.Context, d digest.Digest, size int64) {
	if v.checked.get(d) {
		return
	}
	v.checked.set(d, true)

	v.result.Files++
	v.result.Bytes += size
	v.note(d.String(), v.target.checkBlob(ctx, v.from, d))
}

// checkBlob reads a blob and compares it with its digest. If the blob is corrupt, checkBlob writes a marker file next
// to it.
func (t *Target) checkBlob(ctx context.Context, from files, d digest.Digest) error {
	copyBlob := verified(d, func(w io.Writer) error { return copyFile(ctx, w, from, blobFile(d)) })

	err := copyBlob(io.Discard)
	if errors.Is(err, fs.ErrNotExist) {
		return errors.New("missing")
	}
	if errors.Is(err, ErrDamaged) {
		markErr := t.put(ctx, blobFile(d)+damagedSuffix, nil)
		return errors.Join(err, markErr)
	}

	return err
}
