package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/model"
)

// maxMounts is how many repositories of the destination are asked for a blob before the blob is sent.
const maxMounts = 5

// ErrWrongBytes says that the bytes of a blob don't match its digest or its size.
var ErrWrongBytes = errors.New("the source has wrong bytes")

func wrongBytes(d digest.Digest) error { return fmt.Errorf("%w for the layer %s", ErrWrongBytes, d) }

// copyBlob adds a blob to the repository. A blob of several repositories is sent once, and then mounted.
func (r *repository) copyBlob(ctx context.Context, d fsm.Descriptor) error {
	return r.linked.do(d.Digest, func() (err error) {
		first := false
		holder := r.holder.do(d.Digest, func() string {
			if first, err = true, r.addBlob(ctx, d, ""); err != nil {
				return ""
			}
			return r.destName
		})
		if first || holder == r.destName {
			return err
		}
		return r.addBlob(ctx, d, holder)
	})
}

// addBlob mounts or sends a blob, unless the repository has it. The repository holder has it, unless that is empty.
func (r *repository) addBlob(ctx context.Context, d fsm.Descriptor, holder string) error {
	if err := r.blobs.Acquire(ctx, 1); err != nil {
		return err
	}
	defer r.blobs.Release(1)
	if r.Thorough {
		if err := r.checkSource(ctx, d.Digest); err != nil {
			return err
		}
	}
	if has, err := r.to.HasBlob(ctx, r.destName, d.Digest); has || err != nil {
		return classify(err)
	}
	if holder == "" {
		holder = r.findHolder(ctx, d.Digest)
	}
	if holder != "" {
		if err := r.checkSource(ctx, d.Digest); err != nil || r.DryRun {
			return err
		}
		if mounted, err := r.to.MountBlob(ctx, r.destName, holder, d.Digest); mounted || err != nil {
			return classify(err)
		}
	}
	return r.sendBlob(ctx, d)
}

// checkSource returns an error unless the source's repository has a blob. Without this check, a manifest that names the
// digest of a private layer would get that layer from another repository.
func (r *repository) checkSource(ctx context.Context, d digest.Digest) (err error) {
	if source, ok := r.from.(BlobChecker); ok {
		err = source.CheckBlob(ctx, r.name, d)
	} else if content, _, failed := r.from.Blob(ctx, r.name, d); failed == nil {
		return content.Close()
	} else if _, borrowed := errors.AsType[*borrowedBlobError](failed); !borrowed {
		err = failed
	}
	if isMissing(err) {
		return missingError("the layer " + d)
	}
	return err
}

// findHolder returns another repository of the destination that has a blob, and that the caller may pull, or "".
func (r *repository) findHolder(ctx context.Context, d digest.Digest) string {
	if r.Holders == nil {
		return ""
	}
	others := slices.DeleteFunc(r.Holders(d), func(name string) bool { return name == r.destName })
	for _, name := range others[:min(len(others), maxMounts)] {
		if has, _ := r.to.HasBlob(ctx, name, d); has {
			return name
		}
	}
	return ""
}

func (r *repository) sendBlob(ctx context.Context, d fsm.Descriptor) error {
	t := &transfer{copier: r.copier, blob: model.Blob{Digest: d.Digest, Size: d.Size}}
	first, err := t.open(ctx, r.name)
	if err != nil {
		return err
	}
	defer func() { _ = first.Close() }()
	r.update(func(s *Result) { s.Expected += t.blob.Size })
	if !r.DryRun {
		tries := 0
		err = r.to.PushBlob(ctx, r.destName, t.blob, func() (io.ReadCloser, error) {
			if tries++; tries == 1 {
				return first, nil
			}
			return t.open(ctx, r.name)
		})
	}
	return t.finish(err)
}

// transfer reads a blob of the source for the destination. It counts the bytes, and tells the source's errors from the
// destination's.
type transfer struct {
	*copier
	blob model.Blob

	mu       sync.Mutex // the HTTP client can read a body after its request has failed
	counted  int64
	finished bool
	failure  error
}

// open begins a try. It sets the blob's size if the manifest gave none.
func (t *transfer) open(ctx context.Context, repo string) (io.ReadCloser, error) {
	content, size, err := t.from.Blob(ctx, repo, t.blob.Digest)
	if _, explained := errors.AsType[*borrowedBlobError](err); isMissing(err) && !explained {
		err = missingError("the layer " + t.blob.Digest)
	}
	if err == nil && t.blob.Size < 0 {
		t.blob.Size = size
	}
	if err == nil && (t.blob.Size < 0 || size >= 0 && size != t.blob.Size) {
		err, _ = wrongBytes(t.blob.Digest), content.Close()
	}
	if t.record(0, err); err != nil {
		return nil, err
	}
	return &blobReader{transfer: t, content: content, close: sync.OnceValue(content.Close)}, nil
}

// record notes how many bytes a try has read, and the error of the source.
func (t *transfer) record(read int64, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.finished {
		t.update(func(s *Result) { s.Bytes += read - t.counted })
		t.counted, t.failure = read, err
	}
}

// finish counts the blob, and returns the cause of the destination's error.
func (t *transfer) finish(err error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.finished = true
	t.update(func(s *Result) {
		if s.Bytes -= t.counted; err == nil {
			s.Blobs, s.Bytes = s.Blobs+1, s.Bytes+t.blob.Size
		} else {
			s.Expected -= t.blob.Size
		}
	})
	switch {
	case err != nil && t.failure != nil:
		return t.failure
	case statusOf(err) == http.StatusBadRequest || errors.Is(err, ErrWrongBytes):
		return wrongBytes(t.blob.Digest)
	}
	return classify(err)
}

// blobReader returns exactly the bytes of the blob's size. The destination checks their digest.
type blobReader struct {
	*transfer
	content io.Reader
	close   func() error
	read    int64
}

func (b *blobReader) Read(p []byte) (int, error) {
	if b.read == b.blob.Size {
		return 0, io.EOF
	}
	n, err := b.content.Read(p[:min(int64(len(p)), b.blob.Size-b.read)])
	switch b.read += int64(n); {
	case b.read == b.blob.Size:
		err = nil
	case err == io.EOF:
		err = wrongBytes(b.blob.Digest)
	case err != nil:
		err = fmt.Errorf("read the layer %s: %w", b.blob.Digest, err)
	}
	b.record(b.read, err)
	return n, err
}

func (b *blobReader) Close() error { return b.close() }
