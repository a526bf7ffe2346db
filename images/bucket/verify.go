package bucket

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"pier/blobsync"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/wait"
)

const (
	// maxVerifications is how many objects a job reads at a time.
	maxVerifications = 4
	// relistInterval is the shortest time between a scrub and a listing that a lost object causes.
	relistInterval = time.Hour
)

// verify reads a whole object, and compares it with its digest, which a writer can't preserve as it can a CRC. It
// returns the errors of classify.
func (s *session) verify(ctx context.Context, object fsm.Object) error {
	d := object.Key.Digest()
	if object.Size == 0 {
		return s.Probe(ctx, d)
	}

	content, err := s.Download(ctx, d)
	if err != nil {
		return err
	}
	defer func() { _ = content.Close() }()

	verifier := d.Verifier()
	for offset := int64(0); offset < object.Size; {
		part, n, err := content.Part(offset, object.Size-offset)
		if err != nil {
			return err
		}

		_, _ = io.Copy(verifier, part) // The part is in memory.
		offset += n
		s.verified.Add(n)
	}

	if !verifier.Verified() {
		return s.classify(ctx, object, errDamaged)
	}
	return nil
}

// Suspect implements blobsync.Bucket.
func (b *Bucket) Suspect(ctx context.Context, d digest.Digest) {
	if s, object, err := b.find(d); err == nil {
		_ = s.classify(ctx, object, errDamaged) // After a failure, the next reader finds the damage again.
	}
}

// confirmObjects verifies the objects whose blobs were uploaded again, if this node leads (rule 8). It takes either the
// large objects or the others, so that none of those waits for a large one.
func (s *session) confirmObjects(ctx context.Context, large bool) error {
	if !s.cfg.Log.Leading() || !s.isHealthy() {
		return nil
	}

	began := s.cfg.State.AppliedIndex()
	objects, err := s.cfg.State.UncheckedObjects()
	if err != nil {
		return err
	}

	var checks errgroup.Group
	checks.SetLimit(maxVerifications)
	for _, object := range objects {
		if isLarge := object.Size > largeBlob; isLarge != large {
			continue
		}

		checks.Go(func() error {
			err := s.verify(ctx, object)
			if errors.Is(err, blobsync.ErrNoHolder) {
				return nil // The object is suspect now, so a holder replaces it.
			}
			if err != nil {
				return err
			}
			return s.propose(ctx, fsm.ConfirmObject{Key: object.Key, Began: began})
		})
	}
	return checks.Wait()
}

// Scrub describes a node's latest check of the bucket. client.BucketScrub documents the fields.
type Scrub struct {
	Began, Ended          time.Time
	Reads                 bool
	Objects, Read, Unread int64
	Lost                  int64
	Error                 string
}

// Scrub returns the progress of this node's latest scrub, which is the zero value if there has been none.
func (b *Bucket) Scrub() Scrub {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.scrub
}

func (b *Bucket) updateScrub(update func(*Scrub)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	update(&b.scrub)
}

func (s Scrub) isRunning() bool { return !s.Began.IsZero() && s.Ended.IsZero() }

// ScrubIfLeading starts a scrub of the bucket if this node is the leader, so that a request to all nodes starts one.
func (b *Bucket) ScrubIfLeading(reads bool) {
	if b.cfg.Log.Leading() {
		b.startScrub(reads)
	}
}

// startScrub makes this node compare the bucket's listing with the state in the background, and then read all objects
// if reads is set. A scrub that is already running continues, and takes over the request to read.
func (b *Bucket) startScrub(reads bool) {
	progress, _ := b.cfg.State.BucketProgress() // The scrub reports a state that can't be read.

	b.updateScrub(func(scrub *Scrub) {
		if !scrub.isRunning() {
			*scrub = Scrub{Began: time.Now(), Objects: progress.Stored.Count + progress.Suspect.Count}
		}
		scrub.Reads = scrub.Reads || reads
	})
}

// runScrubs carries out the requests of startScrub. If the session ends, the next one starts the scrub over.
func (s *session) runScrubs(ctx context.Context) {
	for wait.Sleep(ctx, time.Second) == nil {
		if !s.Scrub().isRunning() {
			continue
		}

		err := s.scrubOnce(ctx)
		if ctx.Err() != nil {
			return
		}

		s.updateScrub(func(scrub *Scrub) {
			scrub.Ended = time.Now()
			if err != nil {
				scrub.Error = err.Error()
			}
		})
	}
}

// scrubOnce continues past the objects that it can't read, and returns the first such error.
func (s *session) scrubOnce(ctx context.Context) error {
	_, lost, err := s.checkListing(ctx)
	s.updateScrub(func(scrub *Scrub) {
		scrub.Lost = lost
		scrub.Read = 0
		scrub.Unread = 0
	})
	if err != nil || !s.Scrub().Reads {
		return err
	}

	var reads errgroup.Group
	reads.SetLimit(maxVerifications)
	for object, err := range s.cfg.State.AllObjects() {
		if err != nil || ctx.Err() != nil {
			return errors.Join(err, reads.Wait())
		}
		reads.Go(func() error { return s.scrubObject(ctx, object) })
	}
	return reads.Wait()
}

// scrubObject verifies an object, unless checkListing has already counted it as lost.
func (s *session) scrubObject(ctx context.Context, object fsm.Object) (err error) {
	if object.Status == model.ObjectStored {
		err = s.verify(ctx, object)
	}

	if errors.Is(err, model.ErrBucket) {
		s.updateScrub(func(scrub *Scrub) { scrub.Unread++ })
		_ = wait.Sleep(ctx, retryPause) // Otherwise a short outage would skip all remaining objects.
		return err
	}

	isLost := s.isLoss(object, err)
	s.updateScrub(func(scrub *Scrub) {
		scrub.Read++
		if isLost {
			scrub.Lost++
		}
	})
	return nil
}

// isLoss tells whether a read has failed because of the bucket, rather than because its blob was deleted meanwhile.
func (s *session) isLoss(object fsm.Object, err error) bool {
	return errors.Is(err, blobsync.ErrNoHolder) && s.ObjectState(object.Key.Digest()).Status != model.NoObject
}

// checkListing makes the objects suspect that the listing lacks. It returns the orphans, and the number of objects that
// are lost, including those that were already suspect.
func (s *session) checkListing(ctx context.Context) (orphans []fsm.Object, lost int64, err error) {
	_ = s.restoreMarker(ctx) // A bucket that refuses writes must still be examined.

	found, err := s.compare(ctx, s.folder, nil)
	if err != nil {
		return nil, 0, err
	}

	lost = found.suspects
	for _, object := range found.missing {
		if object.Status == model.ObjectSuspect {
			continue
		}

		// An object may have been stored during the listing, so only a read decides.
		err := s.Probe(ctx, object.Key.Digest())
		if errors.Is(err, model.ErrBucket) {
			return nil, lost, err
		}
		if s.isLoss(object, err) {
			lost++
		}
	}
	return found.orphans, lost, nil
}
