package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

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

// Verify reads every file of all points. It reports damaged and missing files in Faults, not as an error.
func (t *Target) Verify(ctx context.Context) (out Verification, err error) {
	from, err := t.decrypted(ctx)
	if err != nil {
		return out, err
	}
	points, err := t.Points(ctx)
	seen := make(map[digest.Digest]bool)
	note := func(what string, fault error) {
		if fault != nil {
			out.Faults = append(out.Faults, fmt.Sprintf("%s: %v", what, fault))
		}
	}
	for _, p := range points {
		name := p.Time.Format(time.RFC3339)
		if p.Damaged {
			note("the summary of "+name, ErrDamaged)
		}
		note("the state of "+name, decompress(ctx, from, p.file(stateFile), discard))
		note(name, t.blobs(ctx, p, func(b digest.Digest, size int64) error {
			if !seen[b] {
				seen[b] = true
				out.Files++
				out.Bytes += size
				note(b.String(), t.check(ctx, from, b))
			}
			return ctx.Err()
		}))
	}
	return out, errors.Join(err, ctx.Err())
}

func discard(r io.Reader) error {
	_, err := io.Copy(io.Discard, r)
	return err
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
