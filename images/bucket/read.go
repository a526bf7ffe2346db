package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/s3"
)

const (
	// A blob of more than minRedirectSize bytes may get a URL that lasts for redirectLifetime.
	minRedirectSize  = 1 << 20
	redirectLifetime = 20 * time.Minute
)

var (
	errSilent  = errors.New("the S3 server doesn't answer")
	errDamaged = errors.New("the object has wrong bytes")

	castagnoli = crc32.MakeTable(crc32.Castagnoli)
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
	_, err := readSmall(ctx, s.folder, string(object.Key), max(object.Size-1, 0), object.Size)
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

// classify tells the loss of an object from an outage. Only wrong or archived bytes mean a loss, or a missing key in
// the registry's own prefix. The object then becomes suspect, and the result matches blobsync.ErrNoHolder.
func (s *session) classify(ctx context.Context, object fsm.Object, err error) error {
	if err == nil {
		return nil
	}

	isLost := errors.Is(err, errDamaged) || s3.IsArchived(err)
	if errors.Is(err, fs.ErrNotExist) {
		owner, ownerErr := s.ownershipOf(ctx, s.folder, s.record.ID)
		isLost = owner.isOwn
		err = cmp.Or(ownerErr, err)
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
