package backup

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"slices"

	"github.com/klauspost/compress/zstd"

	"pier/internal/boltfile"
)

// The state is compressed in independent zstd frames, so that the next backup can copy the frames whose content is
// unchanged. Each frame is preceded by a skippable frame (RFC 8878, section 3.1.2) that holds its size. Decoders ignore
// skippable frames, so the result is an ordinary zstd file that doesn't depend on any other backup.
const (
	// frameContent is the number of bytes of the state in one frame.
	frameContent = 512 << 10
	// sizeHeader begins a skippable frame with four bytes of content, which are a size in little-endian order.
	sizeHeader = "\x50\x2a\x4d\x18\x04\x00\x00\x00"
)

// newEncoder returns a zstd encoder for the files of a backup. It writes a frame even if there is no data, so that
// decompress can treat an empty file as damaged.
func newEncoder(w io.Writer) (*zstd.Encoder, error) {
	return zstd.NewWriter(w,
		zstd.WithZeroFrames(true), zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
}

// compressState compresses the closed state file at statePath to w. It leaves out the contents of free pages, which may
// include purged manifests.
func (r *run) compressState(ctx context.Context, w io.Writer, statePath string) error {
	encoder, err := newEncoder(nil)
	if err != nil {
		return err
	}

	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxRead))
	if err != nil {
		return err
	}
	defer decoder.Close()

	previous := frameReader{decoder: decoder}
	if !r.previous.Time.IsZero() {
		if f, err := r.to.open(ctx, r.previous.file(stateFile)); err == nil {
			defer func() { _ = f.Close() }()
			previous.from = f
		}
	}

	var done int64
	var compressed []byte

	return boltfile.Export(statePath, frameContent, func(chunk []byte, total int64) error {
		r.onStep.report(done, total, "saving the state")
		done += int64(len(chunk))

		frame := previous.nextIfEqual(chunk)
		if frame == nil {
			compressed = encoder.EncodeAll(chunk, compressed[:0])
			frame = compressed
		}

		header := binary.LittleEndian.AppendUint32([]byte(sizeHeader), uint32(len(frame)))
		if _, err := w.Write(header); err != nil {
			return err
		}
		if _, err := w.Write(frame); err != nil {
			return err
		}

		return ctx.Err()
	})
}

// frameReader reads the frames of an earlier backup's state.
type frameReader struct {
	from           io.Reader // nil if there are no more usable frames
	decoder        *zstd.Decoder
	frame, content []byte
}

// nextIfEqual reads the next frame, and returns it if it decompresses to exactly the given content. Otherwise it
// returns nil, so damage in the earlier backup can't spread. The frame is valid until the next call.
func (f *frameReader) nextIfEqual(content []byte) []byte {
	if f.from == nil || !f.advance() {
		f.from = nil
		return nil
	}

	var err error
	f.content, err = f.decoder.DecodeAll(f.frame, f.content[:0])
	if err != nil || !bytes.Equal(f.content, content) {
		return nil
	}

	return f.frame
}

// advance reads the next frame. It returns false if the file has ended, is damaged, or doesn't record frame sizes.
func (f *frameReader) advance() bool {
	header := make([]byte, len(sizeHeader)+4)
	if _, err := io.ReadFull(f.from, header); err != nil {
		return false
	}

	size := binary.LittleEndian.Uint32(header[len(sizeHeader):])
	if !bytes.HasPrefix(header, []byte(sizeHeader)) || size > 2*frameContent {
		return false
	}

	f.frame = slices.Grow(f.frame[:0], int(size))[:size]
	_, err := io.ReadFull(f.from, f.frame)
	return err == nil
}
