package inspect

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/oci"
)

// MaxManifestBytes and MaxBlobBytes are the budget for one image, together with its platforms, the indexes that list
// it, and all their attachments.
const (
	MaxManifestBytes = 3 << 20
	MaxBlobBytes     = 256 << 20
)

// After the deadline of a page, each remaining row gets only enough for an ordinary image.
const (
	lateManifestBytes = 192 << 10
	lateBlobBytes     = 4 << 20
)

// A refund covers finding and reading an ordinary signature. Refunds end after refundPeriod.
const (
	refundedManifestBytes = 16 << 10
	refundedBlobBytes     = 3 * minBlobCost
	refundPeriod          = 10 * time.Second
)

// Even the smallest read has a price in bytes, so the budget also limits the number of reads.
const (
	lookupCost  = 64
	minBlobCost = 512 << 10
	// recordRatio is how many times cheaper it is to decode the state's record of a manifest than the manifest itself.
	recordRatio = 8
	// rsaCost is the price of verifying one signature with one RSA key. The whole budget pays for about a second of that.
	rsaCost = 64 << 10
)

// ErrBudget means that an inspection has read as much as it may.
var ErrBudget = errors.New("the image and its attachments are too large to inspect")

// ErrLate means that an inspection has run out of time. It matches model.ErrUnavailable, because the results so far are
// cached, and the next inspection gets further.
var ErrLate error = &model.UnavailableError{Reason: "the image's attachments haven't all been read yet; try again"}

// budget counts the bytes that have been charged for one image.
type budget struct {
	request                  context.Context
	deadline                 time.Time // of the page, if any
	manifestBytes, blobBytes int64
	configBytes              int64 // the real size of the configurations among those blobs

	// What the previous refund has left stays charged, so that cheap steps can't pay for costly ones.
	settledManifestBytes, settledBlobBytes int64

	firstRefund    time.Time
	refundsRefused bool
}

type (
	budgetKey struct{}
	pageKey   struct{}
)

// WithBudget returns a context under which all inspections share one budget, for a request that asks several questions
// about the same image. Those inspections must not run concurrently. If ctx already has a budget, it keeps that budget.
func WithBudget(ctx context.Context) context.Context {
	if ctx.Value(budgetKey{}) != nil {
		return ctx
	}

	fresh, isRow := ctx.Value(pageKey{}).(budget)
	if !isRow {
		fresh = budget{request: ctx}
	}
	return context.WithValue(ctx, budgetKey{}, &fresh)
}

// WithPageTimeout is like context.WithTimeout, for a request that lists many images. Each image has its own budget,
// which shrinks at the deadline. Inspections still notice if the client hangs up after the deadline.
func WithPageTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	row := budget{request: ctx, deadline: time.Now().Add(timeout)}
	return context.WithDeadline(context.WithValue(ctx, pageKey{}, row), row.deadline)
}

// Inspection follows the references of one image. Anyone who may push can make those references wide, deep and
// repetitive, so each read is charged to a budget. Once that is used up, or the client has hung up, reads fail with the
// error of Err. An Inspection isn't safe for concurrent use.
type Inspection struct {
	*budget
	reader *Reader
	repo   oci.Repo
	infos  map[digest.Digest]fsm.ManifestInfo
}

// Inspect begins the inspection of one image. It has a budget of its own, unless ctx comes from WithBudget.
func (r *Reader) Inspect(ctx context.Context, repo oci.Repo) *Inspection {
	return &Inspection{
		budget: WithBudget(ctx).Value(budgetKey{}).(*budget),
		reader: r,
		repo:   repo,
		infos:  make(map[digest.Digest]fsm.ManifestInfo),
	}
}

// Err returns ErrBudget, ErrLate or context.Canceled if no more manifests can be read. Only the deadline of a page
// counts. Other deadlines merely limit the wait for blobs.
func (b *budget) Err() error {
	return b.check(b.manifestBytes, MaxManifestBytes, lateManifestBytes)
}

// Request returns the context of the request, without the deadlines that were set after WithBudget.
func (b *budget) Request() context.Context { return b.request }

// Held estimates how many bytes of memory the manifests and configurations take that have been read so far.
func (b *budget) Held() int64 {
	const memoryPerByte = 10
	return memoryPerByte * (b.manifestBytes + b.configBytes)
}

// check compares the charged bytes with the limit that applies now.
func (b *budget) check(charged, limit, lateLimit int64) error {
	switch {
	case errors.Is(b.request.Err(), context.Canceled):
		return context.Canceled
	case charged > lateLimit && b.isLate(), b.refundsRefused && charged > limit:
		return ErrLate
	case charged > limit:
		return ErrBudget
	}
	return nil
}

func (b *budget) isLate() bool {
	return !b.deadline.IsZero() && !time.Now().Before(b.deadline)
}

// Refund gives back the price of one ordinary signature. Call it after each step of a search among the results of other
// builds, whose number must not change an image's verdict. Costly steps still use up the budget, and so does a search
// that goes on for too long.
func (b *budget) Refund() {
	if b.IsExceeded() || b.isLate() {
		return
	}

	if b.firstRefund.IsZero() {
		b.firstRefund = time.Now()
	}
	if time.Since(b.firstRefund) > refundPeriod {
		b.refundsRefused = true
		return
	}

	b.manifestBytes = max(b.manifestBytes-refundedManifestBytes, b.settledManifestBytes)
	b.settledManifestBytes = b.manifestBytes

	b.blobBytes = max(b.blobBytes-refundedBlobBytes, b.settledBlobBytes)
	b.settledBlobBytes = b.blobBytes
}

// IsExceeded reports whether the budget has refused a manifest or a blob.
func (b *budget) IsExceeded() bool {
	return b.manifestBytes > MaxManifestBytes || b.blobBytes > MaxBlobBytes
}

// ChargeManifest pays for reading size bytes of manifests. If it returns the error of Err, they must not be read.
func (b *budget) ChargeManifest(size int64) error {
	b.manifestBytes += lookupCost + size
	return b.Err()
}

// ChargeBlob is like ChargeManifest, but for a blob.
func (b *budget) ChargeBlob(size int64) error {
	return b.chargeBlobBytes(max(size, minBlobCost))
}

// ChargeRSA is like ChargeBlob, but pays for verifying one signature with one RSA key.
func (b *budget) ChargeRSA() error {
	return b.chargeBlobBytes(rsaCost)
}

func (b *budget) chargeBlobBytes(size int64) error {
	b.blobBytes += size
	if err := b.Err(); err != nil {
		return err
	}
	return b.check(b.blobBytes, MaxBlobBytes, lateBlobBytes)
}

// Stat is like fsm.State.StatManifest, and also returns the errors of Err.
func (in *Inspection) Stat(d digest.Digest) (fsm.ManifestInfo, error) {
	if info, ok := in.infos[d]; ok {
		return info, nil
	}
	if err := in.ChargeManifest(0); err != nil {
		return fsm.ManifestInfo{}, err
	}

	info, err := in.reader.state.StatManifest(in.repo, d)
	if err == nil {
		in.infos[d] = info
		in.manifestBytes += info.Size / recordRatio
	}
	return info, err
}

// Has reports whether Stat finds the manifest d.
func (in *Inspection) Has(d digest.Digest) bool {
	_, err := in.Stat(d)
	return err == nil
}

// Manifest decodes a stored manifest. It returns the errors of Stat and of fsm.State.ManifestBody. If the manifest
// doesn't decode, or is larger than limit bytes, it returns ErrUnreadable together with the manifest's digest.
func (in *Inspection) Manifest(d digest.Digest, limit int64) (Manifest, error) {
	if info, err := in.Stat(d); err == nil && info.Size > MaxListed && info.Size <= limit {
		in.reader.decodingLarge.Lock()
		defer in.reader.decodingLarge.Unlock()
	}

	body, err := in.body(d, limit)
	if err != nil {
		return Manifest{}, err
	}

	manifest, err := DecodeManifest(body)
	if err != nil {
		return Manifest{}, unreadableManifest(d, err)
	}

	in.chargeDescriptors(manifest)
	return manifest, nil
}

func unreadableManifest(d digest.Digest, err error) error {
	return fmt.Errorf("the manifest %s is stored, but %w", d, err)
}

// body returns the JSON of a stored manifest of up to limit bytes.
func (in *Inspection) body(d digest.Digest, limit int64) ([]byte, error) {
	info, err := in.Stat(d)
	if err != nil {
		return nil, err
	}
	if info.Size > limit {
		return nil, unreadableManifest(d, fmt.Errorf("%w, because it is larger than %d KiB", ErrUnreadable, limit>>10))
	}
	if err := in.ChargeManifest(info.Size); err != nil {
		return nil, err
	}

	return in.reader.state.ManifestBody(in.repo, d)
}

// chargeDescriptors pays for a decoded manifest, because a descriptor can take three bytes of JSON, but much more
// memory.
func (in *Inspection) chargeDescriptors(manifest Manifest) {
	in.manifestBytes += lookupCost * int64(len(manifest.Layers)+len(manifest.Manifests))
}

// Indexes is like fsm.State.AllIndexesOf, and also yields the errors of Err. Too many indexes count as ErrBudget.
// Indexes calls Refund after each index.
func (in *Inspection) Indexes(d digest.Digest) iter.Seq2[fsm.Parent, error] {
	return func(yield func(fsm.Parent, error) bool) {
		for index, err := range in.reader.state.AllIndexesOf(in.repo, d) {
			if errors.Is(err, fsm.ErrTooManyIndexes) {
				err = fmt.Errorf("%w: %w", ErrBudget, err)
			}
			if err == nil {
				err = in.ChargeManifest(0)
			}
			if !yield(index, err) || err != nil {
				return
			}

			in.Refund()
		}
	}
}

// Referrers calls visit for each referrer of a subject that the query selects, until visit returns false. It ignores a
// fallback index of more than MaxListed bytes, because every image of a list could name that index. Referrers returns
// the errors of Err and of fsm.State.Referrers.
func (in *Inspection) Referrers(subject digest.Digest, query fsm.ReferrerQuery, visit func(oci.Descriptor) bool) error {
	size := in.fallbackSize(subject)
	if err := in.ChargeManifest(min(size, MaxListed)); err != nil {
		return err
	}

	query.Brief = true
	query.SkipFallback = size > MaxListed
	err := in.reader.state.Referrers(in.repo, subject, query, func(referrer oci.Descriptor) bool {
		// A sparse index under the fallback tag can claim any size.
		size := min(max(referrer.Size, 0), oci.MaxManifest)
		return in.ChargeManifest(size/recordRatio) == nil && visit(referrer)
	})
	if err != nil {
		return err
	}
	return in.Err()
}

// fallbackSize returns the size of the index in which clients without the referrers API list a subject's referrers.
func (in *Inspection) fallbackSize(subject digest.Digest) int64 {
	d, err := in.reader.state.ResolveTag(in.repo, oci.Tag(strings.Replace(string(subject), ":", "-", 1)))
	if err != nil {
		return 0
	}

	info, _ := in.Stat(d)
	return info.Size
}

// IsArtifact reports whether a stored manifest is a chart, another file, or an index of only such files. Artifacts need
// no scan. The result rests on what the manifests declare, and is false in case of doubt.
func (in *Inspection) IsArtifact(d digest.Digest) bool {
	l := in.newListing()
	if entries := l.entries(d); len(entries) > 0 {
		members := l.members(entries)
		return len(members) == 0 && l.result() == nil
	}
	return in.isFile(d)
}

// isFile is like IsArtifact, but is false for every index.
func (in *Inspection) isFile(d digest.Digest) bool {
	if info, err := in.Stat(d); err != nil || !IsImageManifest(info.MediaType) {
		return false
	}
	if isFile, ok := in.reader.files.Get(d); ok {
		return isFile
	}

	manifest, err := in.Manifest(d, MaxDecoded)
	if err != nil {
		return false
	}

	isFile := manifest.declaresNoFileSystem()
	in.reader.files.Add(d, isFile)
	return isFile
}

// HasLayers reports whether the repository is known to have the configuration and all layers of an image, including
// those that clients could download from elsewhere. It is false for an index, and whenever Manifest fails.
func (in *Inspection) HasLayers(d digest.Digest, limit int64) bool {
	manifest, err := in.Manifest(d, limit)
	if err != nil {
		return false
	}

	for _, blob := range append(manifest.Layers, manifest.Config) {
		if _, err := in.reader.state.Blob(in.repo, blob.Digest); err != nil {
			return false
		}
	}
	return true
}
