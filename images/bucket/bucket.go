package bucket

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"pier/blobsync"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/peerrpc"
	"pier/internal/s3"
	"pier/internal/wait"
)

// These are the names below the bucket's prefix. Pier touches no others.
const (
	markerName    = "pier-bucket.mark"
	blobsFolder   = "blobs"
	noticesFolder = "notices"
	testsFolder   = "tests"
	// SnapshotsFolder is the folder that `pier backup restore` reads.
	SnapshotsFolder = "snapshots"
)

const (
	// requestTimeout limits a small request, and any silence during a read.
	requestTimeout = 10 * time.Second
	// retryPause is the pause after a failure, which can grow to maxRetryPause.
	retryPause    = 5 * time.Second
	maxRetryPause = 4 * retryPause
	// attempts is low, because the callers retry by themselves, or have a client waiting.
	attempts = 3
)

// Snapshots writes snapshots of the state. Package api/backup implements it, and documents the methods.
type Snapshots interface {
	Check(ctx context.Context, folder *s3.Folder, encryptTo []string) error
	Take(
		ctx context.Context, folder *s3.Folder, encryptTo []string, prepare func(*fsm.Machine) (maxCopy int64, err error),
	) (record fsm.RecordSnapshot, missing []digest.Digest, err error)
	Exists(ctx context.Context, folder *s3.Folder, at time.Time) (bool, error)
	Expire(ctx context.Context, folder *s3.Folder) error
}

// Config holds the dependencies of a Bucket.
type Config struct {
	ID        model.NodeID
	State     *fsm.State
	Log       propose.Log
	Snapshots Snapshots
	// Peers asks the other nodes for their Report.
	Peers peerrpc.Client
	// Rate limits this node's uploads, in bytes per second. Zero means no limit.
	Rate int64
	// Dial opens the connections, unless it is nil.
	Dial   func(ctx context.Context, network, address string) (net.Conn, error)
	Logger *slog.Logger
}

// Bucket is one node's access to the cluster's bucket, if there is one. It implements blobsync.Bucket, and is safe for
// concurrent use.
type Bucket struct {
	// Blobs must be set before the first use. It isn't part of Config, because it depends on the Bucket in turn.
	Blobs *blobsync.Sync
	// Requests describes this node's requests since it started.
	Requests s3.Stats

	cfg     Config
	started time.Time
	limit   *rate.Limiter

	// Downloads and small objects have memory of their own, so that slow clients and large layers can't hold them up.
	downloadMemory, rangeMemory, smallMemory *semaphore.Weighted
	// snapshotting admits one snapshot at a time.
	snapshotting *semaphore.Weighted
	// isStopping ends a snapshot's wait for uploads.
	isStopping atomic.Bool

	sent, received atomic.Int64 // in bytes
	verified       atomic.Int64 // in bytes

	// wasLost outlasts sessions and outages. It is set from the loss of the prefix until an active one is healthy.
	wasLost atomic.Bool

	mu     sync.Mutex
	latest *session
	scrub  Scrub
}

// New returns a Bucket. It sends no requests.
func New(cfg Config) *Bucket {
	return &Bucket{
		cfg:            cfg,
		started:        time.Now(),
		limit:          blobsync.NewRateLimit(cfg.Rate),
		downloadMemory: semaphore.NewWeighted(readMemory),
		rangeMemory:    semaphore.NewWeighted(readMemory / 2),
		smallMemory:    semaphore.NewWeighted(readMemory / 8),
		snapshotting:   semaphore.NewWeighted(1),
	}
}

// session is a node's work under one version of the bucket's record. Every change, such as a pause, ends the session,
// and the next one knows nothing about the bucket's health.
type session struct {
	*Bucket
	record fsm.Bucket

	// folder is nil if there is no bucket, or if this node's environment is invalid. public signs the redirects.
	folder, public *s3.Folder

	health  atomic.Pointer[health] // nil until the first check has ended
	recheck chan struct{}

	confirmFaults [2]fault // of the small objects, and of the large ones

	uploadFault, leaderFault fault
	oldestUpload             atomic.Int64 // since when a blob has been waiting, in Unix seconds, or 0
	// uploading maps the digest of each running upload to the time of its last read, until its object is recorded.
	uploading sync.Map
}

func (b *Bucket) connect(settings fsm.BucketSettings) (*s3.Folder, error) {
	return s3.Open(settings.URL, s3.Options{
		Endpoint:   settings.Endpoint,
		Region:     settings.Region,
		Addressing: settings.Addressing,
		Attempts:   attempts,
		Dial:       b.cfg.Dial,
		Stats:      &b.Requests,
	})
}

// sessionOf returns the session for a record that the caller has just read, or for a later one.
func (b *Bucket) sessionOf(record fsm.Bucket) *session {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.latest != nil && b.latest.record.Since >= record.Since {
		return b.latest
	}

	s := &session{Bucket: b, record: record, recheck: make(chan struct{}, 1)}
	b.latest = s

	err := errNoBucket
	if record.Mode != model.NoBucket {
		s.folder, err = b.connect(record.Settings)
	}
	if err != nil {
		s.health.Store(&health{err: err})
	}

	if public := record.Settings; public.Redirect != "" {
		public.Endpoint = public.Redirect
		s.public, _ = b.connect(public) // Without it, the node sends the blobs itself.
	}
	return s
}

// session returns the current session, or the previous one if the state can't be read.
func (b *Bucket) session() *session {
	record, _ := b.cfg.State.Bucket()
	return b.sessionOf(record)
}

// Run does the work of one session after another until ctx ends. It always returns nil.
func (b *Bucket) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		b.session().run(ctx)
	}
	return nil
}

// run starts the workers that the bucket's mode needs, and stops them when the record changes or ctx ends.
func (s *session) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var work sync.WaitGroup

	if s.folder != nil {
		defer s.folder.Close()
		work.Go(func() { s.watchHealth(ctx) })
		work.Go(func() { s.runScrubs(ctx) })
	}

	switch s.record.Mode {
	case model.BucketActive:
		work.Go(func() { s.runUploader(ctx) })
		work.Go(func() { s.repeat(ctx, &s.leaderFault, maxRetryPause, (&leader{session: s}).step) })
		for i, large := range []bool{false, true} {
			confirm := func(ctx context.Context) error { return s.confirmObjects(ctx, large) }
			work.Go(func() { s.repeat(ctx, &s.confirmFaults[i], maxRetryPause, confirm) })
		}
	case model.BucketLeaving:
		work.Go(func() { s.repeat(ctx, &s.leaderFault, maxRetryPause, s.finishLeaving) })
	}

	for ctx.Err() == nil {
		changed := s.cfg.State.Changed()
		if s.session() != s {
			break
		}

		select {
		case <-ctx.Done():
		case <-changed:
		}
	}

	cancel()
	work.Wait()
}

// repeat calls step every second, and with pauses of up to maxPause while it fails. The steps change the state, so
// they begin once it is migrated.
func (s *session) repeat(ctx context.Context, last *fault, maxPause time.Duration, step func(context.Context) error) {
	if s.cfg.State.WaitMigrated(ctx) != nil {
		return
	}

	for pause := time.Second; wait.Sleep(ctx, pause) == nil; {
		err := step(ctx)
		if ctx.Err() != nil {
			return
		}

		if err != nil && last.get() == nil {
			s.cfg.Logger.Warn("can't do the work on the bucket", "err", err)
		}
		last.Store(&err)

		if err == nil {
			pause = time.Second
			continue
		}

		// A job that doesn't back off requests its own checks.
		pause = wait.Backoff{First: time.Second, Longest: maxPause}.After(pause)
		if pause > time.Second {
			s.requestCheck()
		}
	}
}

// fault holds the last result of a job.
type fault struct{ atomic.Pointer[error] }

func (f *fault) get() error {
	if err := f.Load(); err != nil {
		return *err
	}
	return nil
}

func (b *Bucket) propose(ctx context.Context, cmd fsm.Command) error {
	_, err := b.cfg.Log.Propose(ctx, cmd)
	return err
}

// Mode implements blobsync.Bucket.
func (b *Bucket) Mode() model.BucketMode { return b.session().record.Mode }

// ObjectState implements blobsync.Bucket.
func (b *Bucket) ObjectState(d digest.Digest) model.ObjectState {
	record, object, err := b.cfg.State.Object(d)
	if err != nil || record.Mode == model.NoBucket {
		return model.ObjectState{}
	}

	s := b.sessionOf(record)
	return model.ObjectState{
		Mode:      s.record.Mode,
		Status:    object.Status,
		Unchecked: object.Unchecked,
		Healthy:   s.isHealthy(),
		Outage:    s.record.Mode == model.BucketActive && s.unreachable() != nil && !b.wasLost.Load(),
	}
}

// Progress implements blobsync.Bucket.
func (b *Bucket) Progress() (int64, bool) {
	s := b.session()
	if s.record.Mode != model.BucketActive || s.unreachable() != nil {
		return 0, false
	}

	progress, err := b.cfg.State.BucketProgress()
	return progress.Stored.Bytes + b.sent.Load() + b.verified.Load(), err == nil && s.uploadFault.get() == nil
}
