package bucket

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/s3"
	"pier/internal/wait"
)

const checkInterval = time.Minute

// ResumeAdvice says how to go on with a bucket that looks lost.
const ResumeAdvice = "run `pier storage bucket resume`, with a new URL if the bucket no longer exists"

var (
	errContested = errors.New("another cluster, or a later state of this one, has used the bucket")
	errNoNotices = errors.New("the prefix has none of Pier's notices, so it was emptied or replaced, or they expired")

	noticePattern = regexp.MustCompile(`^[A-Z2-7]{26}$`)
)

// health is the result of one listing of the notices.
type health struct {
	err error // why the bucket can't be read
	// isContested is true if the bucket is active, but has a notice that the state may not know.
	isContested bool
}

func (s *session) isHealthy() bool {
	last := s.health.Load()
	return last != nil && last.err == nil && !last.isContested
}

// unreachable returns the error of the last health check. Before the first one, it is worth trying the bucket.
func (s *session) unreachable() error {
	if last := s.health.Load(); last != nil {
		return last.err
	}
	return nil
}

// LooksLost reports whether the prefix was found to be empty or gone, and hasn't been healthy since.
func (b *Bucket) LooksLost() bool { return b.wasLost.Load() && b.Mode() != model.NoBucket }

// HoldsCache implements blobsync.Bucket. A node that has just started doesn't know yet whether the bucket is lost.
func (b *Bucket) HoldsCache() bool { return b.LooksLost() || b.session().health.Load() == nil }

// IsCacheNode reports whether this node stores no replicas. Such a node needs no credentials, or only those for
// reading.
func (b *Bucket) IsCacheNode() bool { return b.Blobs.Layout().IsCache(b.cfg.ID) }

func (s *session) requestCheck() {
	select {
	case s.recheck <- struct{}{}:
	default:
	}
}

// watchHealth checks the bucket every minute, and sooner after a failure or a call of requestCheck.
func (s *session) watchHealth(ctx context.Context) {
	for ctx.Err() == nil {
		pause := checkInterval
		if err := s.check(ctx); err != nil {
			pause = retryPause
		}

		select {
		case <-ctx.Done():
		case <-time.After(pause):
		case <-s.recheck:
			_ = wait.Sleep(ctx, time.Second)
		}
	}
}

// check lists the notices, and pauses an active bucket if the latest state doesn't know one of them (rule 6). It
// returns nil if the bucket is healthy.
func (s *session) check(ctx context.Context) error {
	names, err := listNotices(ctx, s.folder)
	if ctx.Err() != nil {
		return ctx.Err() // The caller's impatience says nothing about the bucket.
	}
	if err == nil && len(names) == 0 {
		err = errNoNotices
	}
	if errors.Is(err, errNoNotices) || s3.IsGone(err) {
		s.wasLost.Store(true)
	}
	if err != nil || s.record.Mode != model.BucketActive {
		s.setHealth(health{err: err})
		return err
	}

	unknown, err := s.unknownAmong(ctx, names)
	s.setHealth(health{isContested: err != nil || len(unknown) > 0})
	if s.isHealthy() && s.session() == s {
		s.wasLost.Store(false)
	}
	if err != nil || len(unknown) == 0 {
		return err
	}

	if err := s.giveWay(ctx); err != nil {
		return err
	}
	return errContested
}

func (s *session) setHealth(next health) {
	wasHealthy := s.isHealthy()
	if next.err != nil && s.unreachable() == nil {
		s.cfg.Logger.Warn("can't read the bucket", "err", next.err)
	}

	s.health.Store(&next)
	if !wasHealthy && s.isHealthy() {
		s.Blobs.RetryReleases()
	}
}

// listNotices returns the names of the notices in a prefix, and ignores files that Pier can't have written.
func listNotices(ctx context.Context, folder *s3.Folder) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	var names []string
	for entry, err := range folder.List(ctx, noticesFolder, false) {
		if errors.Is(err, context.DeadlineExceeded) {
			return nil, errSilent
		}
		if err != nil {
			return nil, err
		}

		if name := path.Base(entry.Name); noticePattern.MatchString(name) {
			names = append(names, name)
		}
	}
	return names, nil
}

// unknownAmong returns the notices that the latest state doesn't know. It needs a quorum only if the local state lacks
// any.
func (b *Bucket) unknownAmong(ctx context.Context, names []string) ([]string, error) {
	lookUp := func() ([]string, error) {
		known, err := b.cfg.State.Notices()
		return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
			_, isKnown := known[name]
			return isKnown
		}), err
	}

	if unknown, err := lookUp(); err != nil || len(unknown) == 0 {
		return nil, err
	}
	if err := b.cfg.Log.Current(ctx); err != nil {
		return nil, err
	}
	return lookUp()
}

// giveWay pauses the bucket, and writes one last notice, so that a clone of this cluster pauses too.
func (s *session) giveWay(ctx context.Context) error {
	// The pause ends the session.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()

	paused := s.record
	paused.Mode = model.BucketPaused
	paused.Reason = errContested.Error()
	if err := s.propose(ctx, fsm.ChangeBucket{Bucket: paused}); err != nil {
		return err
	}

	s.cfg.Logger.Error("paused the bucket", "err", errContested, "remedy",
		"run `pier storage bucket resume` on one cluster")
	return s.announce(ctx, s.folder, nil)
}

// announce records a new notice in the state, and then writes it with the keys that are about to be deleted.
func (b *Bucket) announce(ctx context.Context, folder *s3.Folder, keys []model.ObjectKey) error {
	return b.announceAs(ctx, folder, randomName(), keys)
}

func randomName() string { return rand.Text()[:26] }

func (b *Bucket) announceAs(ctx context.Context, folder *s3.Folder, name string, keys []model.ObjectKey) error {
	if err := b.propose(ctx, fsm.RecordNotices{Add: []string{name}}); err != nil {
		return err
	}

	var lines []byte
	for _, key := range keys {
		lines = fmt.Appendln(lines, key)
	}
	return folder.Put(ctx, path.Join(noticesFolder, name), lines)
}

// Report says how one node gets on with the bucket. Nodes exchange it as JSON.
type Report struct {
	// Fault says why the node can't read the bucket, upload blobs, or do the leader's work.
	Fault string `json:"fault,omitempty"`
	// CanRead is true if the node's last health check has reached the bucket.
	CanRead bool `json:"can_read"`
	// OldestUpload is since when a blob has been waiting for its upload, in Unix seconds, or 0.
	OldestUpload int64 `json:"oldest_upload"`
	// Uploading lists the blobs that the node is sending, so that no other node sends them too.
	Uploading []digest.Digest `json:"uploading,omitempty"`
	// Sent and Received count the bytes of blobs since the node started.
	Sent     int64 `json:"sent"`
	Received int64 `json:"received"`
}

// Report sends no request, but waits up to half a second for the first health check.
func (b *Bucket) Report(ctx context.Context) Report {
	ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
	defer cancel()

	s := b.session()
	var unchecked error
	if wait.Retry(ctx, 10*time.Millisecond, func() bool { return s.health.Load() != nil }) != nil {
		unchecked = errors.New("the first health check hasn't ended yet")
	}

	readErr := cmp.Or(unchecked, s.unreachable())
	report := Report{
		CanRead:      readErr == nil,
		OldestUpload: s.oldestUpload.Load(),
		Uploading:    s.ownUploads(),
		Sent:         b.sent.Load(),
		Received:     b.received.Load(),
	}

	confirmErr := cmp.Or(s.confirmFaults[0].get(), s.confirmFaults[1].get())
	switch err := cmp.Or(readErr, s.uploadFault.get(), s.leaderFault.get(), confirmErr); {
	case b.IsCacheNode() && !b.cfg.Log.Leading():
		// The node reads cold layers through the others.
	case err != nil && b.LooksLost():
		report.Fault = err.Error() + "; nothing is evicted until it is back, or you " + ResumeAdvice
	case s3.IsFull(err):
		report.Fault = "the bucket is full, which stops deletions too; raise its quota"
	case err != nil:
		report.Fault = err.Error()
	}
	return report
}

// FreshReport is like Report, but first spends up to five seconds on a new health check.
func (b *Bucket) FreshReport(ctx context.Context) Report {
	checking, cancel := context.WithTimeout(ctx, requestTimeout/2)
	defer cancel()

	if s := b.session(); s.folder != nil && s.check(checking) != nil {
		s.requestCheck()
	}

	report := b.Report(ctx)
	if report.Fault == "" && checking.Err() != nil {
		report.Fault = "the bucket hasn't answered within five seconds"
	}
	return report
}

// Expiry describes a deletion that the store has announced to this node, or returns "". It sends no request.
func (b *Bucket) Expiry() string {
	if s := b.session(); s.folder != nil {
		return s.folder.Expiry()
	}
	return ""
}

// Hazards reports whether the bucket keeps old versions forever, and whether a lifecycle rule may expire or archive
// Pier's objects. It takes up to five seconds, and reports false for what the server doesn't reveal.
func (b *Bucket) Hazards(ctx context.Context) (isVersioned, hasRules bool) {
	s := b.session()
	if s.unreachable() != nil {
		return false, false
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout/2)
	defer cancel()

	versioning, _ := s.folder.GetBucketVersioning(ctx, s.folder.Bucket)
	lifecycle, err := s.folder.GetBucketLifecycle(ctx, s.folder.Bucket)
	if err != nil {
		return versioning.Enabled(), false
	}

	isVersioned = versioning.Enabled()
	own := strings.TrimPrefix(s.folder.Path+"/", "/")
	for _, rule := range lifecycle.Rules {
		prefix := cmp.Or(rule.Prefix, rule.RuleFilter.Prefix, rule.RuleFilter.And.Prefix)
		overlaps := strings.HasPrefix(own, prefix) || strings.HasPrefix(prefix, own)
		removes := !rule.Expiration.IsDaysNull() || !rule.Expiration.IsDateNull() || !rule.Transition.IsNull()
		if rule.Status != "Enabled" {
			continue
		}

		if overlaps && removes {
			hasRules = true
		}
		if strings.HasPrefix(own, prefix) && !rule.NoncurrentVersionExpiration.IsDaysNull() {
			isVersioned = false
		}
	}
	return isVersioned, hasRules
}
