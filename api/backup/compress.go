package backup

import (
	"context"
	"errors"
	"io"

	"github.com/klauspost/compress/zstd"
	"github.com/opencontainers/go-digest"

	"pier/internal/boltfile"
)

// stateChunk is how many bytes of the state are compressed between two reports of progress.
const stateChunk = 512 << 10

// newEncoder returns a zstd encoder for the files of a backup. It writes a frame even if there is no data, so that
// decompress can treat an empty file as damaged.
func newEncoder(w io.Writer) (*zstd.Encoder, error) {
	return zstd.NewWriter(w,
		zstd.WithZeroFrames(true), zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
}

// compressState compresses the closed state file at statePath to w. It leaves out the contents of free pages, which may
// include purged manifests. For a snapshot, it puts the digest of the state into the summary.
func (r *run) compressState(ctx context.Context, w io.Writer, statePath string) error {
	encoder, err := newEncoder(w)
	if err != nil {
		return err
	}

	var out io.Writer = encoder
	if r.snapshot != nil {
		digester := digest.SHA256.Digester()
		out = io.MultiWriter(encoder, digester.Hash())
		defer func() { r.point.State = digester.Digest() }()
	}

	var done int64
	err = boltfile.Export(statePath, stateChunk, func(chunk []byte, total int64) error {
		r.onStep.report(done, total, "saving the state")
		done += int64(len(chunk))

		if _, err := out.Write(chunk); err != nil {
			return err
		}
		return ctx.Err()
	})

	return errors.Join(err, encoder.Close())
}
