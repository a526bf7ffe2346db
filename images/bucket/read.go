package bucket

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/s3"
)

const (
	// readMemory limits the buffers of all downloads, and again those of all other readers.
	readMemory = 32 * model.PieceSize

	// A blob of more than minRedirectSize bytes may get a URL that lasts for redirectLifetime.
	minRedirectSize  = 1 << 20
	redirectLifetime = 20 * time.Minute
)

var (
	errSilent  = errors.New("the S3 server doesn't answer")
	errDamaged = errors.New("the object has wrong bytes")

	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	pieces     = sync.Pool{New: func() any { return new([model.PieceSize]byte) }}
)

func outage(err error) error { return fmt.Errorf("%w: %v", model.ErrBucket, err) }

// find returns a blob's object. While the bucket is known to fail, it fails at once, so that no client waits in vain.
func (b *Bucket) find(d digest.Digest) (*session, fsm.Object, error) {
	record, object, err := b.cfg.State.Object(d)
	if err != nil || object.Status == model.NoObject {
		return nil, object, cmp.Or(err, blobsync.ErrNoHolder)
	}

	s := b.sessionOf(record)
	if err := s.unreachable(); err != nil {
		return nil, object, outage(err)
	}
	return s, object, nil
}

// Probe implements blobsync.Bucket.
func (b *Bucket) Probe(ctx context.Context, d digest.Digest) error {
	s, object, err := b.find(d)
	if err != nil {
		return err
	}
	return s.classify(ctx, object, s.readLastByte(ctx, object))
}

// readLastByte reads an empty object as a whole, because servers refuse its ranges.
func (s *session) readLastByte(ctx context.Context, object fsm.Object) error {
	_, err := readSmall(ctx, s.folder, string(object.Key), object.Size-1, object.Size)
	return err
}

// readSmall reads up to 1 MiB of an object. The arguments are those of s3.Folder.Get.
func readSmall(ctx context.Context, folder *s3.Folder, name string, start, end int64) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	body, err := folder.Get(ctx, name, start, end)
	if err != nil {
		return "", err
	}
	defer func() { _ = body.Close() }()

	content, err := io.ReadAll(io.LimitReader(body, 1<<20))
	return string(content), err
}

// classify tells the loss of an object from an outage. Only wrong or archived bytes mean a loss, or a missing key while
// the marker can be read. The object then becomes suspect, and the result matches blobsync.ErrNoHolder.
func (s *session) classify(ctx context.Context, object fsm.Object, err error) error {
	if err == nil {
		return nil
	}

	isLost := errors.Is(err, errDamaged) || s3.IsArchived(err)
	if errors.Is(err, fs.ErrNotExist) {
		id, _ := readSmall(ctx, s.folder, markerName, 0, 0)
		isLost = id == s.record.ID
	}
	if !isLost {
		if ctx.Err() == nil {
			s.requestCheck()
		}
		return outage(err)
	}

	if object.Status == model.ObjectStored {
		s.cfg.Logger.Error("an object in the bucket is missing or damaged", "key", object.Key, "err", err)

		suspect := fsm.SuspectObjects{Keys: []model.ObjectKey{object.Key}}
		if err := s.propose(context.WithoutCancel(ctx), suspect); err != nil {
			return outage(err)
		}

		// Objects rarely vanish alone, and the caches may still have the others.
		if !errors.Is(err, errDamaged) && time.Since(s.Scrub().Began) > relistInterval {
			s.startScrub(false)
		}
	}
	return fmt.Errorf("%w: %v", blobsync.ErrNoHolder, err)
}

// Open implements blobsync.Bucket.
func (b *Bucket) Open(ctx context.Context, d digest.Digest, isDownload bool) (blobsync.Content, error) {
	s, object, err := b.find(d)
	if err != nil {
		return nil, err
	}

	size := min(object.Size, model.PieceSize)
	memory := b.rangeMemory
	if isDownload {
		memory = b.downloadMemory
		err = memory.Acquire(ctx, size)
	} else if !memory.TryAcquire(size) {
		err = errors.New("too many reads are running")
	}
	if err != nil {
		return nil, outage(err)
	}

	r := &reader{session: s, ctx: ctx, object: object}
	var pooled *[model.PieceSize]byte

	// Only a download is certain to be done with its bytes when it closes the reader.
	if isDownload && size == model.PieceSize {
		pooled = pieces.Get().(*[model.PieceSize]byte)
		r.piece = pooled[:0]
	} else {
		r.piece = make([]byte, 0, size)
	}

	r.release = sync.OnceFunc(func() {
		if pooled != nil {
			pieces.Put(pooled)
		}
		memory.Release(size)
	})
	return r, nil
}

// reader reads an object in whole pieces, and verifies each before it hands out any of its bytes.
type reader struct {
	*session
	ctx     context.Context
	object  fsm.Object
	release func()

	piece      []byte // the verified bytes at the offset start
	start      int64
	sequential int64 // how many bytes were read since the last seek

	// stream is nil, or a response that continues after the piece, up to the offset streamEnd.
	stream    *stream
	streamEnd int64
}

func (r *reader) Part(offset, n int64) (io.Reader, int64, error) {
	if offset < r.start || offset >= r.start+int64(len(r.piece)) {
		if err := r.load(offset-offset%model.PieceSize, offset+n); err != nil {
			return nil, 0, err
		}
	}

	rest := r.piece[offset-r.start:]
	n = min(n, int64(len(rest)))
	return bytes.NewReader(rest[:n]), n, nil
}

// load reads the piece at start, for a caller that wants everything up to end.
func (r *reader) load(start, end int64) error {
	if start != r.start+int64(len(r.piece)) {
		r.closeStream()
		r.sequential = 0
	}

	r.start = start
	r.piece = r.piece[:min(model.PieceSize, r.object.Size-start)]

	// The server may have closed a stream that a slow client has left unread.
	isReused := r.stream != nil
	err := r.fill(end)
	if err != nil && isReused {
		r.closeStream()
		err = r.fill(end)
	}
	if err != nil {
		r.closeStream()
		r.piece = r.piece[:0]
		return r.classify(r.ctx, r.object, err)
	}

	r.sequential += int64(len(r.piece))
	r.received.Add(int64(len(r.piece)))
	if start+int64(len(r.piece)) == r.streamEnd {
		r.closeStream()
	}
	return nil
}

func (r *reader) fill(end int64) (err error) {
	if r.stream == nil {
		// The longer the caller has been reading sequentially, the further the request reads ahead.
		end = max(end, r.start+4*r.sequential) + model.PieceSize - 1
		r.streamEnd = min(end-end%model.PieceSize, r.object.Size)

		r.stream, err = r.openStream()
		if err != nil {
			return err
		}
	}

	if _, err := io.ReadFull(r.stream, r.piece); err != nil {
		return err
	}

	recorded := r.object.Checksums[r.start/model.PieceSize*crc32.Size:]
	if crc32.Checksum(r.piece, castagnoli) != binary.BigEndian.Uint32(recorded) {
		return errDamaged
	}
	return nil
}

// stream is a response that ends if the server is silent for requestTimeout while someone waits for it.
type stream struct {
	body    io.ReadCloser
	silence *time.Timer
	cancel  context.CancelCauseFunc
}

func (r *reader) openStream() (*stream, error) {
	if err := r.unreachable(); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancelCause(r.ctx)
	silence := time.AfterFunc(requestTimeout, func() { cancel(errSilent) })
	defer silence.Stop()

	body, err := r.folder.Get(ctx, string(r.object.Key), r.start, r.streamEnd)
	if err != nil {
		cancel(nil)
		return nil, err
	}
	return &stream{body: body, silence: silence, cancel: cancel}, nil
}

func (s *stream) Read(p []byte) (int, error) {
	s.silence.Reset(requestTimeout)
	defer s.silence.Stop()
	return s.body.Read(p)
}

func (r *reader) closeStream() {
	if r.stream != nil {
		_ = r.stream.body.Close()
		r.stream.cancel(nil)
		r.stream = nil
	}
}

func (r *reader) Close() error {
	r.closeStream()
	r.release()
	return nil
}

// Redirect returns a signed URL from which a client can download a blob, or "" if the node has to send the blob itself.
// The caller must have authorized the request, because nothing can revoke the URL.
func (b *Bucket) Redirect(ctx context.Context, blob model.Blob) string {
	// A blob that isn't in the repository yet is only an upstream's claim.
	if blob.Size <= minRedirectSize || blob.Since == 0 {
		return ""
	}

	s, object, err := b.find(blob.Digest)
	if err != nil || s.public == nil {
		return ""
	}
	if !b.ObjectState(blob.Digest).ReplacesReplicas() || b.Blobs.Layout().IsCache(b.cfg.ID) {
		return ""
	}

	key := s.public.Key(string(object.Key))
	signed, err := s.public.PresignedGetObject(ctx, s.public.Bucket, key, redirectLifetime, nil)
	if err != nil {
		return ""
	}
	return signed.String()
}
