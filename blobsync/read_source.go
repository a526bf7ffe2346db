package blobsync

import (
	"context"
	"errors"

	"pier/blobsync/store"
	"pier/internal/disk"
	"pier/internal/model"
)

// Range is the part of a blob from the byte offset Start up to, but not including, End.
type Range struct{ Start, End int64 }

// Len returns the number of bytes in the range.
func (r Range) Len() int64 { return r.End - r.Start }

// Want tells Open which bytes of a blob the caller is going to read.
type Want struct {
	kind wantKind
	span Range // empty if the caller has named no single range
}

type wantKind int

const (
	someParts      wantKind = iota // The caller may finish without reading the blob's last byte.
	openEndedRange                 // The caller reads from an offset to the end.
	wholeBlob                      // The caller has asked for the blob, and not for a range.
)

// WantWhole is for a caller that reads a blob from its start to its end.
func WantWhole(b model.Blob) Want { return Want{kind: wholeBlob, span: Range{End: b.Size}} }

// WantRange is for a caller that reads one range of a blob. The Reader begins at the start of that range.
func WantRange(b model.Blob, r Range) Want {
	if r.End == b.Size {
		return Want{kind: openEndedRange, span: r}
	}
	return Want{kind: someParts, span: r}
}

// WantParts is for a caller that reads several ranges, may stop anywhere, or must see only verified bytes.
func WantParts() Want { return Want{kind: someParts} }

// withheld returns how many bytes at the end of a running download the caller gets only after the digest is verified.
// A read that extends to the end can't complete without the last bytes, so holding those back is enough. Any other read
// could complete with wrong bytes, so it has to wait for the whole blob.
func (w Want) withheld(b model.Blob) int64 {
	if w.kind == someParts {
		return b.Size
	}
	return withheldBytes
}

// chooseSource decides where a Reader gets its bytes from. The first of the numbered cases that applies wins. isHit
// reports whether the blob was already on this disk.
func (s *Sync) chooseSource(ctx context.Context, b model.Blob, want Want) (from Content, isHit bool, err error) {
	// 1. If the digest is only an upstream's claim, the upstream has to send the blob, whoever else has it.
	if !s.fetches.isProven(s.claimOf(b)) {
		from, err = s.queueForDownload(ctx, b, want)
		return from, false, err
	}

	// 2. A file on this disk serves every request.
	file, err := s.store.Open(b.Digest)
	if err == nil {
		s.store.Cache.Use(b.Digest)
		return file, true, nil
	}

	// 3. If this disk fails to open the file, another node's disk stands in.
	if isAbsent := errors.Is(err, store.ErrUnknown) || isDamaged(err); !isAbsent {
		from, err = s.bypassDisk(ctx, b, err)
		return from, false, err
	}

	// 4. A whole blob is downloaded and read as it arrives, unless too many downloads are running.
	if want.kind == wholeBlob && s.fetches.mayStart(b.Digest, downloadLimitForPulls) {
		from, err = s.openDownload(ctx, b, want)
		return from, false, err
	}

	if relay := s.findRelay(ctx, b, want); relay != nil {
		// 5. An open-ended range shares the blob's download, if that soon reaches the start of the range.
		if want.kind == openEndedRange {
			if download := s.shareDownload(ctx, b, want.span.Start); download != nil {
				_ = relay.Close()
				return download, false, nil
			}
		}

		// 6. Otherwise, just the wanted bytes are relayed from another node, or else from the bucket.
		return relay, false, nil
	}

	// 7. An object that can't be relayed, for example a small or a suspect one, is downloaded completely first.
	if s.objectState(b).Status != model.NoObject {
		from, err = s.fetchObjectFirst(ctx, b, want)
		return from, false, err
	}

	// 8. A download is the last resort, because it also tries the backup, the upstream, and nodes that seem to be down.
	from, err = s.queueForDownload(ctx, b, want)
	return from, false, err
}

// queueForDownload waits until a blob's download may start, and reads that download.
func (s *Sync) queueForDownload(ctx context.Context, b model.Blob, want Want) (Content, error) {
	if err := s.fetches.waitToPull(ctx, b); err != nil {
		return nil, err
	}
	if err := s.fetches.awaitOtherDownload(ctx, s.claimOf(b)); err != nil {
		return nil, err
	}

	return s.fetches.tail(ctx, b, want.withheld(b))
}

// bypassDisk reads a blob from another node after this disk has failed with diskErr. It returns diskErr if no other
// node has the blob.
func (s *Sync) bypassDisk(ctx context.Context, b model.Blob, diskErr error) (Content, error) {
	s.cfg.Logger.Error("can't open a blob's file; reading the blob from another node", "digest", b.Digest, "err", diskErr)

	remote, err := s.newRemoteReader(ctx, b)
	if err != nil {
		return nil, diskErr
	}
	return remote, nil
}

// openDownload downloads a blob, and reads it as it arrives. If this disk refuses the blob, it falls back to relaying
// the blob from another node or the bucket.
func (s *Sync) openDownload(ctx context.Context, b model.Blob, want Want) (Content, error) {
	tail, err := s.fetches.tail(ctx, b, want.withheld(b))
	if !disk.IsRefused(err) || isUnlinked(b) {
		return tail, err
	}

	remote, err := s.newRemoteReader(ctx, b)
	if err != nil && s.objectState(b).Status != model.NoObject {
		return s.openObject(ctx, b, want, nil)
	}
	return remote, err
}

// findRelay returns a source that can send any part of a blob without this node storing it: another node's disk, or
// else the bucket. It returns nil if there is none. The source transfers nothing until it is read.
//
// For the sake of later requests, findRelay may also start a download in the background. It does so on a cache node,
// and for an object whose ranges are read often.
func (s *Sync) findRelay(ctx context.Context, b model.Blob, want Want) Content {
	if remote, err := s.newRemoteReader(ctx, b); err == nil {
		if s.layout().IsCache(s.peers.ID()) {
			s.prefetch(b)
		}
		return remote
	}

	// A small object takes one request either way, and a suspect one has to prove itself first.
	if b.Size <= model.PieceSize || !s.objectState(b).IsStored() {
		return nil
	}

	object, err := s.openObject(ctx, b, want, nil)
	if err != nil {
		return nil
	}

	s.noteColdRead(b)
	return object
}

// shareDownload returns the download that fetcher.tailFrom joins or starts, or the file of a finished one. It returns
// nil if there is neither.
func (s *Sync) shareDownload(ctx context.Context, b model.Blob, offset int64) Content {
	// A download may have ended during the search for a relay.
	if file, err := s.store.Open(b.Digest); err == nil {
		s.store.Cache.Use(b.Digest)
		return file
	}

	if tail := s.fetches.tailFrom(ctx, b, offset); tail != nil {
		return tail
	}
	return nil
}
