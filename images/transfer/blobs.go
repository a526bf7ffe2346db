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
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"pier/images/remote"
	"pier/internal/model"
	"pier/internal/oci"
)

// maxMounts is how many other destination repositories are searched for a blob before the blob is sent.
const maxMounts = 5

// blobSender is the part of a strategy that streams blobs from the source to the destination.
type blobSender struct {
	Options
	from  Source
	store blobStore

	blobSlots *semaphore.Weighted
	holders   *memo[string] // For each blob, the first destination repository that received it.
	proven    *memo[error]  // For each blob that has been sent or read, whether the source really has its bytes.
}

func newBlobSender(from Source, store blobStore, o Options) *blobSender {
	return &blobSender{
		Options:   o,
		from:      from,
		store:     store,
		blobSlots: semaphore.NewWeighted(blobsAtOnce),
		holders:   &memo[string]{},
		proven:    &memo[error]{},
	}
}

func (p *blobSender) addBlobs(
	ctx context.Context, r *repository, _ manifest, required, optional []oci.Descriptor,
) (map[digest.Digest]error, error) {
	r.blobs.forgetIfFull()
	p.holders.forgetIfFull()
	p.proven.forgetIfFull()

	blobs := slices.Concat(required, optional)
	failures := make([]error, len(blobs))

	var group errgroup.Group
	group.SetLimit(blobsAtOnce)
	for i, blob := range blobs {
		group.Go(func() error {
			failures[i] = attempt(&r.blobs, blob.Digest, func() error { return p.addBlob(ctx, r, blob) })
			return nil
		})
	}
	_ = group.Wait()

	missing := make(map[digest.Digest]error)
	for i, err := range failures {
		isOptional := i >= len(required)
		if isMissing(err) || (isOptional && remote.IsRefusal(err)) {
			missing[blobs[i].Digest] = err
		} else if err != nil {
			return nil, err
		}
	}
	return missing, nil
}

// addBlob adds a blob to a repository. If several repositories need the same blob, the first one sends it, while the
// others wait and then mount it.
func (p *blobSender) addBlob(ctx context.Context, r *repository, blob oci.Descriptor) error {
	var isFirst bool
	var err error

	holder := p.holders.do(blob.Digest, func() string {
		isFirst = true
		err = p.mountOrSend(ctx, r, blob, "")
		if err != nil {
			p.holders.forget(blob.Digest)
			return ""
		}
		return r.destName
	})
	if isFirst {
		return err
	}

	// An earlier transfer of a Replicator may have sent the blob to this repository, which may have lost it since.
	if holder == r.destName {
		holder = ""
	}
	return p.mountOrSend(ctx, r, blob, holder)
}

// mountOrSend adds a blob unless the repository already has it. holder names another destination repository that has
// the blob, or is empty if none is known.
func (p *blobSender) mountOrSend(ctx context.Context, r *repository, blob oci.Descriptor, holder string) error {
	if err := p.blobSlots.Acquire(ctx, 1); err != nil {
		return err
	}
	defer p.blobSlots.Release(1)

	if p.Thorough {
		if err := p.checkSource(ctx, r, blob.Digest); err != nil {
			return err
		}
	}

	atDest, err := p.store.HasBlob(ctx, r.destName, blob.Digest)
	if err != nil {
		return classify(err)
	}
	if atDest {
		return nil
	}

	if holder == "" || !p.mayMount(ctx, r, blob.Digest, holder) {
		holder = p.findHolder(ctx, r, blob.Digest)
	}
	if holder != "" {
		mounted, err := p.mount(ctx, r, blob.Digest, holder)
		if mounted || err != nil {
			return err
		}
	}

	if err := p.send(ctx, r, blob); err != nil {
		return err
	}

	p.proven.offer(blob.Digest, nil)
	return nil
}

// mount links a blob from holder, another destination repository that already contains it, and reports whether that was
// possible.
func (p *blobSender) mount(ctx context.Context, r *repository, d digest.Digest, holder string) (bool, error) {
	// Without these checks, a manifest could obtain another repository's private layer just by naming its digest.
	if err := p.checkSource(ctx, r, d); err != nil {
		return false, err
	}
	if err := attempt(p.proven, d, func() error { return p.verifyFile(ctx, r, d) }); err != nil {
		return false, err
	}
	if p.DryRun {
		return true, nil
	}

	mounted, err := p.store.MountBlob(ctx, r.destName, holder, d)
	return mounted, classify(err)
}

// checkSource returns an error unless a blob belongs to the source repository.
func (p *blobSender) checkSource(ctx context.Context, r *repository, d digest.Digest) error {
	err := checkBlob(ctx, p.from, r.name, d)

	switch {
	case isBorrowed(err):
		return nil
	case isMissing(err):
		return missingLayer(d)
	}
	return err
}

// verifyFile returns an error if a source that consists of files has other bytes under a blob's digest.
func (p *blobSender) verifyFile(ctx context.Context, r *repository, d digest.Digest) error {
	if _, isRemote := p.from.(BlobChecker); isRemote {
		return nil
	}

	content, _, err := p.from.Blob(ctx, r.name, d)
	if isBorrowed(err) {
		return nil // mayMount has decided.
	}
	if err != nil {
		return err
	}
	defer func() { _ = content.Close() }()

	verifier := d.Verifier()
	if _, err := io.Copy(verifier, content); err != nil {
		return fmt.Errorf("read the layer %s: %w", d, err)
	}
	if !verifier.Verified() {
		return wrongBytes(d)
	}
	return nil
}

// checkBlob checks for a blob in the cheapest way that the source offers.
func checkBlob(ctx context.Context, source Source, repo string, d digest.Digest) error {
	if checker, ok := source.(BlobChecker); ok {
		return checker.CheckBlob(ctx, repo, d)
	}

	content, _, err := source.Blob(ctx, repo, d)
	if err != nil {
		return err
	}
	return content.Close()
}

// isBorrowed reports whether an error means that a bundle omits a blob because an earlier bundle delivered it.
func isBorrowed(err error) bool {
	_, borrowed := errors.AsType[*borrowedBlobError](err)
	return borrowed
}

// mayMount reports whether a repository may get a blob from holder.
func (p *blobSender) mayMount(ctx context.Context, r *repository, d digest.Digest, holder string) bool {
	b, isBundle := p.from.(*bundle)
	if !isBundle {
		return true
	}

	_, borrowed := b.list.Borrowed[d]
	return !borrowed || (p.mayBorrow != nil && p.mayBorrow(ctx, holder, r.destName))
}

// findHolder returns another destination repository from which the caller may pull a blob, or "" if it finds none.
func (p *blobSender) findHolder(ctx context.Context, r *repository, d digest.Digest) string {
	if p.Holders == nil {
		return ""
	}

	isUnusable := func(name string) bool { return name == r.destName || !p.mayMount(ctx, r, d, name) }
	candidates := slices.DeleteFunc(p.Holders(d), isUnusable)
	candidates = candidates[:min(len(candidates), maxMounts)]

	for _, name := range candidates {
		if has, _ := p.store.HasBlob(ctx, name, d); has {
			return name
		}
	}
	return ""
}

// send streams a blob from the source to the destination. A dry run only opens the blob and counts its size.
func (p *blobSender) send(ctx context.Context, r *repository, blob oci.Descriptor) error {
	u := &upload{from: p.from, repo: r, blob: model.Blob{Digest: blob.Digest, Size: blob.Size}}

	first, err := u.open(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = first.Close() }()

	r.update(func(result *Result) { result.Expected += u.blob.Size })
	if p.DryRun {
		return u.finish(nil)
	}

	attempts := 0
	err = p.store.PushBlob(ctx, r.destName, u.blob, func() (io.ReadCloser, error) {
		attempts++
		if attempts == 1 {
			return first, nil
		}
		return u.open(ctx)
	})
	return u.finish(err)
}

// upload tracks one blob on its way to the destination. It counts the bytes for the progress display, and remembers
// read errors, so that they aren't blamed on the destination.
type upload struct {
	from Source
	repo *repository
	blob model.Blob

	// The mutex is needed because the HTTP client may still read a body after its request has failed.
	mu        sync.Mutex
	counted   int64 // bytes of the current attempt that Result.Bytes includes
	finished  bool
	sourceErr error
}

// open starts an attempt to read the blob.
func (u *upload) open(ctx context.Context) (io.ReadCloser, error) {
	content, err := u.openSource(ctx)
	u.record(0, err)
	if err != nil {
		return nil, err
	}

	return &blobReader{upload: u, content: content, close: sync.OnceValue(content.Close)}, nil
}

// openSource opens the blob and checks its size. If the manifest gave no size, the source's size is used.
func (u *upload) openSource(ctx context.Context) (io.ReadCloser, error) {
	content, size, err := u.from.Blob(ctx, u.repo.name, u.blob.Digest)
	if isMissing(err) && !isBorrowed(err) {
		return nil, missingLayer(u.blob.Digest)
	}
	if err != nil {
		return nil, err
	}

	if u.blob.Size < 0 {
		u.blob.Size = size
	}

	sizesDiffer := size >= 0 && size != u.blob.Size
	if u.blob.Size < 0 || sizesDiffer {
		_ = content.Close()
		return nil, wrongBytes(u.blob.Digest)
	}
	return content, nil
}

// record notes how many bytes the current attempt has read in total, and the source's latest error.
func (u *upload) record(read int64, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()

	if u.finished {
		return
	}

	u.repo.update(func(result *Result) { result.Bytes += read - u.counted })
	u.counted = read
	u.sourceErr = err
}

// finish takes the result of the push, corrects the counts, and returns the real cause of a failure.
func (u *upload) finish(pushErr error) error {
	u.mu.Lock()
	defer u.mu.Unlock()

	u.finished = true
	u.repo.update(func(result *Result) {
		result.Bytes -= u.counted
		if pushErr != nil {
			result.Expected -= u.blob.Size
			return
		}

		result.Blobs++
		result.Bytes += u.blob.Size
	})

	switch {
	case pushErr == nil:
		return nil
	case u.sourceErr != nil:
		return u.sourceErr
	case isPushError(pushErr):
		return pushErr // Another registry may respond with 400 for any reason.
	case statusOf(pushErr) == http.StatusBadRequest, errors.Is(pushErr, ErrWrongBytes):
		return wrongBytes(u.blob.Digest)
	}
	return classify(pushErr)
}

// blobReader yields exactly as many bytes as the blob should have, or fails. The destination verifies the digest.
type blobReader struct {
	*upload
	content io.Reader
	close   func() error
	read    int64
}

func (b *blobReader) Read(p []byte) (int, error) {
	remaining := b.blob.Size - b.read
	if remaining == 0 {
		return 0, io.EOF
	}

	n, err := b.content.Read(p[:min(int64(len(p)), remaining)])
	b.read += int64(n)

	switch {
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
