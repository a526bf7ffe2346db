package promises

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/backup"
	"pier/api/client"
	"pier/cmd/pier/repair"
	"pier/test/kit/bubble"
	"pier/test/kit/fakes3"
	"pier/test/kit/faultnet"
	"pier/test/kit/harness"
)

const (
	bucketURL = "s3://images/pier"
	blobKeys  = "pier/blobs/"
	mib       = 1 << 20
)

var settings = client.BucketRequest{
	URL: bucketURL, Endpoint: fakes3.Endpoint,
	InClear: true,
}

// site is a test cluster with its own simulated network and its own gateway to a fake S3 store. Several sites can share
// one store.
type site struct {
	*harness.Cluster
	s3 *fakes3.Gateway
}

func newSite(t testing.TB, nodes int, store *fakes3.Store) *site {
	network := faultnet.New()
	gateway := store.Serve(network, fakes3.Address)
	return &site{Cluster: harness.StartWith(t, nodes, harness.Options{Net: network}), s3: gateway}
}

// withColdImage runs a test on a cluster with one image, whose blobs are only in the bucket.
func withColdImage(t *testing.T, nodes int, test func(*testing.T, *site, harness.Image)) {
	bubble.Test(t, func(t *testing.T) {
		s := newSite(t, nodes, fakes3.New(t))
		img := s.push("cold", 5000)

		call(s, client.SetBucket, settings)
		s.moveBlobsToBucket()
		test(t, s, img)

		// Restart the first node if the test stopped it, because the harness's final checks need a running cluster.
		if x := s.Nodes[0]; !x.Running() {
			x.Start()
		}
	})
}

// tryAdminCall makes an admin call on the first node.
func tryAdminCall[In, Out any](s *site, endpoint client.Call[In, Out], request In) (Out, error) {
	return endpoint.Do(s.T.Context(), s.Nodes[0].Control(), request)
}

// call makes an admin call on the first node, and ends the test if it fails.
func call[In, Out any](s *site, endpoint client.Call[In, Out], request In) Out {
	s.T.Helper()

	response, err := tryAdminCall(s, endpoint, request)
	s.Must(err)
	return response
}

func (s *site) bucket() client.Bucket { return call(s, client.GetBucket, client.BucketQuery{}) }

// await waits until the bucket's status meets a condition.
func (s *site) await(what string, ok func(client.Bucket) bool) {
	s.T.Helper()

	for began := time.Now(); !ok(s.bucket()); time.Sleep(time.Second) {
		if time.Since(began) > 20*time.Minute {
			s.T.Fatalf("timed out waiting until %s; the bucket's status is %+v", what, s.bucket())
		}
	}
}

func (s *site) awaitMode(mode string) {
	s.T.Helper()
	s.await("the mode is "+mode, func(b client.Bucket) bool { return b.Mode == mode })
}

// takeSnapshot requests a snapshot in the bucket, and waits for it.
func (s *site) takeSnapshot() {
	s.T.Helper()

	asked := call(s, client.SyncBucket, client.None{})
	s.await("a snapshot is taken", func(b client.Bucket) bool { return b.Synced >= asked.Requested })
}

func (s *site) push(repo string, sizes ...int) harness.Image {
	s.T.Helper()

	img := harness.NewImage(repo, "1", sizes...)
	s.Must(s.Nodes[0].Push(img))
	return img
}

// pull pulls the images from every node.
func (s *site) pull(images ...harness.Image) {
	s.T.Helper()

	for _, x := range s.Nodes {
		for _, img := range images {
			s.Must(x.Pull(img))
		}
	}
}

// evictCachedBlobs makes the nodes delete their local copies of blobs that the bucket stores. It waits for the copies
// to become evictable, and then attempts an upload to each node while its disk is full.
func (s *site) evictCachedBlobs() {
	time.Sleep(15 * time.Second)

	for _, x := range s.Nodes {
		x.Disk.Fill(-1 << 40)

		var upload sync.WaitGroup
		upload.Go(func() { _ = x.PushBlob("filler", digest.FromString("other content"), []byte("content")) })
		time.Sleep(10 * time.Millisecond)

		x.Disk.Free()
		upload.Wait()
	}
	time.Sleep(5 * time.Second)
}

// moveBlobsToBucket uploads all blobs to the bucket and evicts them from the disks, so that only the bucket has them.
func (s *site) moveBlobsToBucket() {
	s.T.Helper()

	s.takeSnapshot()
	s.evictCachedBlobs()
	harness.HoldsExactly(s.Cluster)
}

// deleteAndCollect deletes an image, and asks for the immediate deletion of its objects.
func (s *site) deleteAndCollect(img harness.Image) {
	s.T.Helper()

	s.Must(harness.DeleteImage(s.Nodes[0], img))
	call(s, client.Collect, client.CollectRequest{})
}

func (s *site) awaitDeletions() {
	s.T.Helper()
	s.await("the objects are deleted", func(b client.Bucket) bool { return b.Retired.Count == 0 })
}

// kill kills all nodes.
func (s *site) kill() {
	for _, x := range s.Nodes {
		x.Kill()
	}
}

// openBackupTarget opens a backup target that trusts this cluster's snapshots.
func (s *site) openBackupTarget(target string) *backup.Target {
	return s.openWith(target, backup.Trust{SnapshotKeys: s.SnapshotKeys()})
}

func (s *site) openWith(target string, trust backup.Trust) *backup.Target {
	opened, err := backup.Open(target, backup.Options{Dial: s.DialContext, Trust: trust})
	s.Must(err)
	return opened
}

// restore starts a second cluster from the newest snapshot.
func (s *site) restore() *site { return s.restoreFrom(bucketURL + "/snapshots") }

func (s *site) restoreFrom(target string) *site {
	s.T.Helper()

	next := newSite(s.T, 1, s.s3.Store)
	x := next.Nodes[0]
	x.Kill()
	x.Wipe()

	backups := next.openWith(target, backup.Trust{SnapshotKeys: s.SnapshotKeys()})
	point, err := backups.Find(s.T.Context(), time.Time{})
	s.Must(err)

	s.Must(repair.Restore(x.Dir, "", func(state string, blobs backup.Paths) error {
		lost, err := backups.Restore(s.T.Context(), point, state, blobs, noProgress)
		if len(lost) > 0 {
			s.T.Errorf("blobs missing from the restore = %v, want none", lost)
		}
		return err
	}))

	x.Start()
	next.WaitReady()
	return next
}

// resumeBucket makes the cluster take over its paused bucket.
func (s *site) resumeBucket() client.Takeover {
	s.T.Helper()
	return call(s, client.ResumeBucket, client.BucketLocation{})
}

// wantText checks that an error or another value contains a text.
func (s *site) wantText(value any, text string) {
	s.T.Helper()

	if got := fmt.Sprint(value); !strings.Contains(got, text) {
		s.T.Errorf("the result is %s, want it to contain %q", got, text)
	}
}

// wantFinding checks that the doctor's findings contain a text.
func (s *site) wantFinding(text string) {
	s.T.Helper()
	s.wantText(call(s, client.Diagnose, client.None{}), text)
}

// wantAtMostRequests checks an upper limit on the recorded S3 requests that match a pattern.
func (s *site) wantAtMostRequests(pattern string, most int) {
	s.T.Helper()

	if requests := s.s3.TakeRequests(pattern); len(requests) > most {
		s.T.Errorf("S3 requests that match %q = %d, want at most %d:\n%s",
			pattern, len(requests), most, strings.Join(requests, "\n"))
	}
}

func largestBlob(img harness.Image) (path string, content []byte) {
	for d, blob := range img.Blobs {
		if len(blob) > len(content) {
			path = "/v2/" + img.Repo + "/blobs/" + d.String()
			content = blob
		}
	}
	return path, content
}

// advanceClock lets time go by on the fake clock.
func advanceClock(d time.Duration) { time.Sleep(d) }
