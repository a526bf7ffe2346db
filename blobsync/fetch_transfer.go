package blobsync

import (
	"context"
	"errors"
	"fmt"
	"io"

	"pier/blobsync/placement"
	"pier/internal/disk"
)

// run downloads a blob, stores it, and publishes the result.
func (f *fetcher) run(ctx context.Context, d *download) {
	senders, err := f.receive(ctx, f.layout(), d)
	if err != nil {
		// If the disk has lost the data received so far, that is the more important error.
		if lostErr := d.partial.Flush(); lostErr != nil {
			err = lostErr
		}
		f.fail(ctx, d, senders, err)
		return
	}

	// The nodes may have changed during the download.
	layout := f.layout()
	if err := f.finish(layout, d); err != nil {
		f.fail(ctx, d, senders, err)
		return
	}

	f.noteDelivery(d.claim)
	f.unregister(d, nil)
	d.end(nil)
	f.fetched(layout, d.blob)
}

// fail ends a download with an error. senders are the suppliers that contributed data to it.
func (f *fetcher) fail(ctx context.Context, d *download, senders []supplier, err error) {
	fromUpstream := isUnlinked(d.blob)

	// Peers aren't to blame for damage if they have only relayed what an upstream sent.
	if isDamaged(err) && !fromUpstream {
		f.penalizeSenders(ctx, d, senders)
	}

	// A short response may be the upstream's error page. Resuming after it would break the next client's pull.
	// The part of a cold blob would only take space from the cache.
	if (fromUpstream && d.partial.Size() < largeBlob) || (d.isCold && disk.IsRefused(err)) {
		d.partial.Discard()
	}

	f.unregister(d, err)
	d.end(err)

	if ctx.Err() == nil {
		f.cfg.Logger.Debug("can't download a blob", "digest", d.blob.Digest, "err", err)
	}
}

// penalizeSenders makes later downloads avoid the suppliers that contributed to a download with the wrong digest.
func (f *fetcher) penalizeSenders(ctx context.Context, d *download, senders []supplier) {
	for _, src := range senders {
		f.cfg.Logger.Warn("a downloaded blob doesn't match its digest", "digest", d.blob.Digest, "peer", src.name())
		f.avoid(src)

		if src.kind == bucketSupplier {
			f.cfg.Bucket.Suspect(ctx, d.blob.Digest)
		}
	}

	// The backup is known to be damaged only if every byte came from it.
	allFromSource := d.partial.Found() == 0 && len(senders) == 1 && senders[0].kind == backupSupplier
	if allFromSource {
		f.distrustSource(d.blob)
	}
}

// finish verifies and stores a complete download. A blob that this node shouldn't hold is marked as cached. The
// exception is a new blob from an upstream, which other nodes may be about to replicate from this one.
func (f *fetcher) finish(layout *placement.Layout, d *download) error {
	b := d.blob
	if isUnlinked(b) || f.mustKeep(layout, b) {
		return d.partial.Finish()
	}

	// If the cache marker can't be written, the blob becomes a surplus replica, and is released to the cache later.
	_ = f.store.Cache.Expect(b.Digest, b.Size)

	if err := d.partial.Finish(); err != nil {
		// Remove the marker again. If that fails, it is cleaned up at the next startup.
		_ = f.store.Cache.Keep(b.Digest)
		return err
	}

	return nil
}

// receive completes a download's file, reusing any data that is already on this disk. It returns the suppliers that
// sent data, even if it fails.
func (f *fetcher) receive(ctx context.Context, layout *placement.Layout, d *download) ([]supplier, error) {
	if d.claim == noClaim {
		f.tailed.continueDownload(ctx, d)
	}
	if err := d.partial.Resume(ctx); err != nil {
		return nil, err
	}

	remaining := d.remaining()
	if remaining == 0 {
		return nil, nil
	}

	if !isUnlinked(d.blob) && f.lacksSpace(layout, remaining) {
		return nil, disk.ErrNoSpace
	}
	if err := f.store.Accepts(remaining); err != nil {
		return nil, err
	}

	return f.trySuppliers(ctx, layout, d)
}

// trySuppliers asks one supplier after another for the rest of a blob, until the download is complete. It returns the
// suppliers that sent data, even if it fails.
func (f *fetcher) trySuppliers(ctx context.Context, layout *placement.Layout, d *download) ([]supplier, error) {
	var senders []supplier
	var failures []error

	plan := &supplierPlan{queue: f.suppliers(layout, d.blob)}
	for len(plan.queue) > 0 {
		src := f.nextSupplier(ctx, layout, d, plan)
		d.supplier.Store(new(src))

		sizeBefore := d.partial.Size()
		err := f.receiveFrom(ctx, d, src)

		received := d.partial.Size() - sizeBefore
		if received > 0 {
			senders = append(senders, src)
		}
		if err == nil {
			for _, slow := range plan.left {
				if slow.name() != src.name() {
					f.avoid(slow)
				}
			}
			return senders, nil
		}

		ref, referred := errors.AsType[*referral](err)
		switch {
		case referred && src.refer:
			// Try the node that src named. If that fails, ask src again, and don't accept another referral.
			target := supplier{id: ref.to, join: true, referred: true, near: layout.SameZone(f.peers.ID(), ref.to)}
			src.refer = false
			plan.tryNext(target, src)

		case errors.Is(err, errSlow):
			plan.leave(src)

		case disk.IsRefused(err), errors.Is(err, ErrLost), ctx.Err() != nil:
			// The problem is on this node, so another supplier wouldn't help.
			return senders, err

		case src.kind == upstreamSupplier && received >= minProgress:
			// The connection to the upstream broke after making progress, so ask it for the rest.
			plan.tryNext(src)

		default:
			lacksBlob := errors.Is(err, errNotHeld) || errors.Is(err, io.EOF)
			if !lacksBlob && !d.isRelayed() {
				f.avoid(src)
			}
			failures = append(failures, fmt.Errorf("%s: %w", src.name(), err))
		}
	}

	if len(failures) == 0 {
		return senders, ErrNoHolder
	}
	return senders, fmt.Errorf("%w: %w", ErrNoHolder, errors.Join(failures...))
}

// receiveFrom downloads the rest of a blob from one supplier. If the supplier has a pace, receiveFrom returns errSlow
// when the supplier misses it, or turns out to be unusable.
func (f *fetcher) receiveFrom(ctx context.Context, d *download, src supplier) error {
	if src.kind == backupSupplier {
		return f.receiveFromSource(ctx, d)
	}
	if src.kind == bucketSupplier {
		return f.receiveFromBucket(ctx, d)
	}

	requestCtx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)

	if src.kind == peerSupplier && src.pace.delay > 0 {
		stop := f.cfg.PeerStats.AfterUnusable(src.id, func() { giveUp(errSlow) })
		defer stop()
	}

	startOffset := d.partial.Size()
	src.dedicated = d.remaining() >= largeBlob && f.count() < maxConnections

	body, err := f.read(requestCtx, src, d.blob, startOffset, d.blob.Size)
	if err != nil {
		return err
	}
	defer func() {
		_ = body.Close()

		if src.kind == peerSupplier && !d.isRelayed() {
			f.cfg.PeerStats.NoteTransfer(src.id, d.partial.Size()-startOffset, body.waited)
		}
	}()

	buf := newBuffer(d.blob.Size)
	for d.remaining() > 0 {
		n, readErr := body.Read(alignedChunk(buf, d.partial.Size(), d.blob.Size))
		if err := f.add(ctx, d, buf[:n]); err != nil {
			return err
		}
		if readErr != nil && d.remaining() > 0 {
			return readErr
		}
	}

	return nil
}

// newBuffer returns a buffer for copying a blob of size bytes. Most blobs need much less than a full copyBuffer.
func newBuffer(size int64) []byte { return make([]byte, max(1, min(size, copyBuffer))) }

// alignedChunk shortens buf so that a read at offset stops at the next multiple of copyBuffer, or at end if that comes
// first. Aligned writes to a file are faster.
func alignedChunk(buf []byte, offset, end int64) []byte {
	return buf[:min(copyBuffer-offset%copyBuffer, end-offset)]
}

// add appends p to a download, after waiting for the rate limit. p must not be longer than copyBuffer.
func (f *fetcher) add(ctx context.Context, d *download, p []byte) error {
	if d.isCold {
		f.received.Add(int64(len(p))) // This download is for a client, and not for replication.
	} else if err := f.throttle(ctx, len(p)); err != nil {
		return err
	}

	_, err := d.partial.Write(p)
	return err
}

// throttle counts n downloaded bytes, and waits for the rate limit. n must not exceed copyBuffer.
func (f *fetcher) throttle(ctx context.Context, n int) error {
	f.received.Add(int64(n))

	if n == 0 || f.limit == nil {
		return nil
	}

	return f.limit.WaitN(ctx, n)
}
