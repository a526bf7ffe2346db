package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"pier/internal/model"

	"github.com/opencontainers/go-digest"
)

// ErrDamaged means that the content of a backup's file has changed since it was written.
var ErrDamaged = errors.New("damaged")

// damaged is the suffix of marker files: the empty file NAME.damaged says that the blob NAME must be copied again.
const damaged = ".damaged"

// verified returns a function that calls write, and fails if the written bytes don't have the digest.
func verified(b digest.Digest, write func(io.Writer) error) func(io.Writer) error {
	return func(w io.Writer) error {
		sum := b.Algorithm().Digester()
		err := write(io.MultiWriter(w, sum.Hash()))
		if err == nil && sum.Digest() != b {
			err = ErrDamaged
		}
		return err
	}
}

// Verification is what Verify read, and what is wrong with it.
type Verification struct {
	Files  int      `json:"files"`
	Bytes  int64    `json:"bytes"`
	Faults []string `json:"faults"`
}

// Verify restores each point without writing its blobs: only the state goes to a temporary file. It also reads the
// other files of each point. It reports what a restore would lose or fail at in Faults, not as an error.
func (t *Target) Verify(ctx context.Context) (Verification, error) {
	from, err := t.decrypted(ctx)
	if err != nil {
		return Verification{}, err
	}
	points, err := t.Points(ctx)
	v := &verifier{target: t, from: from, checked: make(map[digest.Digest]bool)}
	for _, p := range points {
		v.point(ctx, p)
	}
	return v.out, errors.Join(err, ctx.Err())
}

// verifier reads each blob of a target once.
type verifier struct {
	target  *Target
	from    files
	checked map[digest.Digest]bool
	out     Verification
}

func (v *verifier) note(what string, fault error) {
	if fault != nil {
		v.out.Faults = append(v.out.Faults, fmt.Sprintf("%s: %v", what, fault))
	}
}

func (v *verifier) point(ctx context.Context, p Point) {
	name := p.Time.Format(time.RFC3339)
	if p.Damaged {
		v.note("the summary of "+name, ErrDamaged)
	}
	listed := make(map[digest.Digest]bool)
	badList := v.target.blobs(ctx, p, func(b digest.Digest, size int64) error {
		listed[b] = true
		if !v.checked[b] {
			v.checked[b] = true
			v.out.Files++
			v.out.Bytes += size
			v.note(b.String(), v.target.check(ctx, v.from, b))
		}
		return ctx.Err()
	})
	v.note(name, badList)
	state, done, err := v.target.openState(ctx, p)
	if err != nil {
		v.note("the state of "+name, err)
		return
	}
	// A blob that the list lacks is lost too: the expiry of other points would remove its file.
	lost, err := restoreBlobs(ctx, state, func(_, _ int64) {}, func(_ context.Context, b model.Blob) error {
		if badList == nil && !listed[b.Digest] {
			return fs.ErrNotExist
		}
		return nil // the faults of listed blobs are noted above
	})
	for _, b := range lost {
		v.note(b.String(), fmt.Errorf("an image of %s needs it, but that backup lacks it", name))
	}
	v.note("the state of "+name, errors.Join(err, done()))
}

// check compares a file with its digest.
func (t *Target) check(ctx context.Context, from files, b digest.Digest) error {
	err := verified(b, func(w io.Writer) error { return copyFile(ctx, w, from, blobFile(b)) })(io.Discard)
	if errors.Is(err, fs.ErrNotExist) {
		return errors.New("missing")
	}
	if errors.Is(err, ErrDamaged) {
		err = errors.Join(err, write(ctx, t, blobFile(b)+damaged, nil))
	}
	return err
}
