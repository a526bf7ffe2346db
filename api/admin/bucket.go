package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
	"pier/images/bucket"
	"pier/images/mirror"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/peerstats"
	"pier/internal/units"
	"pier/internal/wait"
)

const (
	// bucketReportTimeout is how long the other nodes may take to report on the bucket.
	bucketReportTimeout = 7 * time.Second
	// deletionWait is how long an administrator's garbage collection or purge waits for the deletions in the bucket.
	deletionWait = 15 * time.Second
)

var errBucketLost = Conflict("the bucket looks lost; to go on with the remaining layers, " + bucket.ResumeAdvice)

// Buckets serves the calls that manage the registry's S3 bucket.
type Buckets struct {
	node    httpguard.Node
	state   *fsm.State
	bucket  *bucket.Bucket
	cluster Cluster
	mirror  *mirror.Mirror
}

func (b Buckets) routes() []route {
	return []route{
		callRoute(client.GetBucket, latest(b.get)),
		callRoute(client.SetBucket, b.set),
		callRoute(client.SyncBucket, latest(b.sync)),
		callRoute(client.PauseBucket, latest(b.pause)),
		callRoute(client.PlanTakeover, b.resume(true)),
		callRoute(client.ResumeBucket, b.resume(false)),
		callRoute(client.RemoveBucket, latest(b.remove)),
		peerRoute("/bucket", func(r *http.Request) (bucket.Report, error) {
			return b.ownReport(r.Context(), r.URL.Query().Get("check") == "true"), nil
		}),
		peerRoute("/bucket/test", func(r *http.Request) (bucket.Report, error) {
			var settings fsm.BucketSettings
			if err := json.Unmarshal([]byte(r.URL.Query().Get("settings")), &settings); err != nil {
				return bucket.Report{}, err
			}
			return b.ownTest(r.Context(), settings), nil
		}),
	}
}

// Describe returns what the state knows about the bucket, without the faults. It fails only if the state can't be read.
func (b Buckets) Describe() (client.Bucket, error) {
	record, err := b.state.Bucket()
	if err != nil || record.Mode == model.NoBucket {
		return client.Bucket{}, err
	}

	settings := record.Settings
	progress, err := b.state.BucketProgress()

	return client.Bucket{
		URL:           settings.URL,
		Endpoint:      settings.Endpoint,
		Region:        settings.Region,
		Addressing:    settings.Addressing,
		Redirect:      settings.Redirect,
		Mode:          string(record.Mode),
		Reason:        record.Reason,
		Stored:        client.ObjectTotal(progress.Stored),
		Waiting:       client.ObjectTotal(progress.Waiting),
		Suspect:       client.ObjectTotal(progress.Suspect),
		Retired:       client.ObjectTotal(progress.Retired),
		Snapshot:      fsm.FromMillis(progress.Snapshot.Time),
		SnapshotLacks: progress.Snapshot.Missing,
		Requested:     progress.SnapshotRequestIndex,
		Synced:        progress.Snapshot.Index,
	}, err
}

// get describes the bucket, with the faults of all nodes and the incomplete images that the caller may see.
func (b Buckets) get(ctx context.Context, s *httpguard.Session, in client.BucketQuery) (client.Bucket, error) {
	if b.bucket.Mode() == model.NoBucket {
		return client.Bucket{}, nil
	}

	ctx, cancel := context.WithTimeout(ctx, bucketReportTimeout)
	defer cancel()

	own := func() bucket.Report { return b.ownReport(ctx, in.Check) }
	faults, _, faultsErr := b.collectFaults(ctx, fmt.Sprint("/bucket?check=", in.Check), own)

	described, err := b.Describe()
	if described.Mode != "" {
		described.Faults = faults
	}

	progress, progressErr := b.state.BucketProgress()
	for _, image := range progress.Snapshot.Incomplete {
		if repo := oci.SplitReference(image).Name(); repo != image && s.MayPull(oci.Repo(repo)) {
			described.Incomplete = append(described.Incomplete, image)
		}
	}
	return described, cmp.Or(err, faultsErr, progressErr)
}

func (b Buckets) ownReport(ctx context.Context, check bool) bucket.Report {
	if check {
		return b.bucket.FreshReport(ctx)
	}
	return b.bucket.Report(ctx)
}

func (b Buckets) ownTest(ctx context.Context, settings fsm.BucketSettings) bucket.Report {
	if err := b.bucket.Test(ctx, settings); err != nil {
		return bucket.Report{Fault: err.Error()}
	}
	return bucket.Report{}
}

// collectFaults asks all nodes for a report, and returns one line for each node that has a fault or doesn't answer.
func (b Buckets) collectFaults(
	ctx context.Context, path string, own func() bucket.Report,
) (faults []string, unanswered int, err error) {
	nodes, err := b.state.Nodes()
	if err != nil {
		return nil, 0, err
	}

	local := make(chan bucket.Report, 1)
	go func() { local <- own() }()

	reports, unanswered := getFromPeers[bucket.Report](ctx, b.node, nodes, path)
	reports[b.node.ID] = <-local

	for _, node := range nodes {
		if report, hasAnswered := reports[node.ID]; !hasAnswered {
			faults = append(faults, node.Name+" doesn't answer")
		} else if report.Fault != "" {
			faults = append(faults, node.Name+": "+report.Fault)
		}
	}

	slices.Sort(faults)
	return faults, unanswered, nil
}

// testEverywhere refuses a prefix that a node can't use. A new bucket also needs every node to answer.
func (b Buckets) testEverywhere(ctx context.Context, record fsm.Bucket) error {
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()

	settings := record.Settings
	settings.EncryptTo = nil // Recipients can be too long for a URL.
	encoded, err := json.Marshal(settings)
	if err != nil {
		return err
	}

	own := func() bucket.Report { return b.ownTest(ctx, settings) }

	// Gossip can take seconds to learn that a node is back, and the nodes have just been restarted with credentials.
	if record.Mode == model.NoBucket {
		b.node.Health = func(model.NodeID) peerstats.Health { return peerstats.Usable }
	}

	faults, excused, err := b.collectFaults(ctx, "/bucket/test?settings="+url.QueryEscape(string(encoded)), own)
	if record.Mode == model.NoBucket {
		excused = 0
	}

	if len(faults) > excused {
		return Conflict("not every node can use %s: %s", settings.URL, strings.Join(faults, "; "))
	}
	return err
}

// inspectPrefix applies the fields of a request to the stored settings, and examines the resulting prefix.
func (b Buckets) inspectPrefix(
	ctx context.Context, s *httpguard.Session, in client.BucketRequest,
) (*bucket.Prefix, error) {
	record, err := b.state.Bucket()
	if err != nil {
		return nil, err
	}

	settings := record.Settings
	if in.Endpoint != "" && in.Endpoint != settings.Endpoint {
		if settings.Redirect != "" && in.Redirect == "" {
			return nil, Conflict("clients are redirected to %s; with a new endpoint, also set --redirect", settings.Redirect)
		}
		settings.Region = ""
	}

	settings.URL = cmp.Or(in.URL, settings.URL)
	settings.Endpoint = cmp.Or(in.Endpoint, settings.Endpoint)
	settings.Region = cmp.Or(in.Region, settings.Region)
	settings.Addressing = cmp.Or(in.Addressing, settings.Addressing)
	settings.Redirect = cmp.Or(in.Redirect, settings.Redirect)

	if in.Redirect == "on" || in.Redirect == "off" {
		settings.Redirect = ""
	}
	if in.InClear || len(in.EncryptTo) > 0 {
		settings.EncryptTo = in.EncryptTo
	}

	prefix, err := b.bucket.InspectPrefix(ctx, settings)
	if err == nil && in.Redirect == "on" {
		prefix.Record.Settings.Redirect = prefix.Record.Settings.Endpoint
		s.Warn("clients must be able to reach " + prefix.Record.Settings.Endpoint + ", and trust its certificate")
	}
	return prefix, err
}

func (b Buckets) set(ctx context.Context, s *httpguard.Session, in client.BucketRequest) (client.Bucket, error) {
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return client.Bucket{}, err
	}

	old, err := b.state.Bucket()
	if err != nil {
		return client.Bucket{}, err
	}
	if err := checkBucketRequest(old, in); err != nil {
		return client.Bucket{}, err
	}

	prefix, err := b.inspectPrefix(ctx, s, in)
	if err != nil {
		return client.Bucket{}, err
	}
	defer prefix.Close()

	if prefix.IsEmpty && old.Mode != model.NoBucket {
		return client.Bucket{}, errBucketLost
	}
	if err := b.testEverywhere(ctx, prefix.Record); err != nil {
		return client.Bucket{}, err
	}
	if old.Mode == model.NoBucket {
		if err := prefix.Claim(ctx); err != nil {
			return client.Bucket{}, err
		}
	}

	prefix.Record.Since = old.Since
	if _, err := s.Propose(ctx, fsm.ChangeBucket{Bucket: prefix.Record}); err != nil {
		return client.Bucket{}, err
	}

	for _, finding := range append(checkAnnouncedExpiry(prefix.AnnouncedExpiry(ctx)), b.checkUpstreams()...) {
		s.Warn(finding.Message + "; " + finding.Remedy)
	}
	return b.Describe()
}

func checkBucketRequest(old fsm.Bucket, in client.BucketRequest) error {
	isNew := old.Mode == model.NoBucket
	encrypts := len(in.EncryptTo) > 0

	if encrypts == in.InClear && (isNew || encrypts) {
		return invalidf("snapshots contain credentials, so choose either --encrypt-to or --in-clear")
	}

	differs := func(given, stored string) bool { return given != "" && strings.TrimSuffix(given, "/") != stored }
	if !isNew && (differs(in.URL, old.Settings.URL) || differs(in.Endpoint, old.Settings.Endpoint)) {
		return Conflict("the layers are in %s at %s; to use a copy of them or leave a lost bucket, "+
			"run `pier storage bucket pause` and `pier storage bucket resume URL`", old.Settings.URL, old.Settings.Endpoint)
	}
	return nil
}

func (b Buckets) sync(ctx context.Context, s *httpguard.Session, _ client.None) (client.Bucket, error) {
	record, err := b.bucket.Current()
	if err != nil {
		return client.Bucket{}, err
	}
	if record.Mode != model.BucketActive {
		return client.Bucket{}, Conflict("the bucket is %s; run `pier storage bucket resume` first", record.Mode)
	}

	if _, err := s.Propose(ctx, fsm.HurryBucket{Now: true}); err != nil {
		return client.Bucket{}, err
	}

	// A node that lags behind would report an earlier request.
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return client.Bucket{}, err
	}
	return b.Describe()
}

func (b Buckets) pause(ctx context.Context, s *httpguard.Session, _ client.None) (client.None, error) {
	return client.None{}, b.setMode(ctx, s, model.BucketPaused, "an administrator has paused it")
}

func (b Buckets) setMode(ctx context.Context, s *httpguard.Session, mode model.BucketMode, reason string) error {
	record, err := b.bucket.Current()
	if err != nil {
		return err
	}

	record.Mode = mode
	record.Reason = reason
	_, err = s.Propose(ctx, fsm.ChangeBucket{Bucket: record})
	return err
}

func (b Buckets) resume(dryRun bool) handler[client.BucketLocation, client.Takeover] {
	return func(ctx context.Context, s *httpguard.Session, in client.BucketLocation) (client.Takeover, error) {
		if err := s.Wait(ctx, propose.Latest); err != nil {
			return client.Takeover{}, err
		}

		old, err := b.bucket.Current()
		if err != nil {
			return client.Takeover{}, err
		}

		isActive := old.Mode == model.BucketActive
		if report := b.bucket.FreshReport(ctx); isActive && report.CanRead {
			return client.Takeover{}, Conflict("the bucket is already active; to move to a copy, pause it first")
		}

		prefix, err := b.inspectPrefix(ctx, s, client.BucketRequest{BucketLocation: in})
		if err != nil {
			return client.Takeover{}, err
		}
		defer prefix.Close()

		if !dryRun {
			if err := b.testEverywhere(ctx, prefix.Record); err != nil {
				return client.Takeover{}, err
			}
		}

		// Nothing may be uploaded or released during a takeover.
		if isActive && !dryRun {
			if old, err = b.pauseForTakeover(ctx, s); err != nil {
				return client.Takeover{}, err
			}
		}

		prefix.Record.Since = old.Since
		found, err := prefix.TakeOver(ctx, dryRun)
		if err == nil && !dryRun {
			_, err = s.Propose(ctx, fsm.ChangeBucket{Bucket: prefix.Record})
		}
		return client.Takeover(found), err
	}
}

// pauseForTakeover pauses the bucket, and returns its new record.
func (b Buckets) pauseForTakeover(ctx context.Context, s *httpguard.Session) (fsm.Bucket, error) {
	if err := b.setMode(ctx, s, model.BucketPaused, "`pier storage bucket resume` hasn't finished"); err != nil {
		return fsm.Bucket{}, err
	}
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return fsm.Bucket{}, err
	}
	return b.bucket.Current()
}

func (b Buckets) remove(ctx context.Context, s *httpguard.Session, _ client.None) (client.None, error) {
	described, err := b.Describe()
	if err != nil || described.Mode == string(model.BucketLeaving) {
		return client.None{}, err
	}

	if b.bucket.LooksLost() {
		return client.None{}, errBucketLost
	}

	status, err := b.cluster.Status(ctx)
	if err != nil {
		return client.None{}, err
	}
	if described.Stored.Bytes > status.Room {
		return client.None{}, Conflict("the bucket holds %s, and the disks have space for %s; enlarge them, or delete images",
			units.FormatSize(described.Stored.Bytes), units.FormatSize(status.Room))
	}

	return client.None{}, b.setMode(ctx, s, model.BucketLeaving, "")
}

// hurry lets the objects that were retired after a log index skip their seven days. After the last step of a garbage
// collection or purge, it also says what remains in the bucket. A team's request waits for the leader's next hourly
// turn, because a deletion costs all teams a snapshot.
func (b Buckets) hurry(ctx context.Context, s *httpguard.Session, after uint64, isLast bool) error {
	mode := b.bucket.Mode()
	if mode == model.NoBucket {
		return nil
	}

	now := isLast && !s.IsTenant() && mode == model.BucketActive
	if _, err := s.Propose(ctx, fsm.HurryBucket{Now: now, RetiredAfter: after}); err != nil || !isLast {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, deletionWait)
	defer cancel()

	isDone := func() bool {
		progress, err := b.state.BucketProgress()
		return err == nil && len(progress.DeleteEarly) == 0
	}
	if !now || !b.bucket.Report(ctx).CanRead || wait.Retry(ctx, 100*time.Millisecond, isDone) != nil {
		s.Warn("the layers are still in the bucket; if it is active and its snapshot is complete, " +
			"Pier deletes them within about an hour")
	}

	s.Warn("the bucket's snapshots can hold removed manifests and layers for seven more days")
	return nil
}
