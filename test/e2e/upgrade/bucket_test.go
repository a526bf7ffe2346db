//go:build e2e

package upgrade

import (
	"context"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"pier/test/kit/fakes3"
	"pier/test/kit/process"
)

const bucketURL = "s3://" + fakes3.Bucket + "/pier"

// Nodes of the previous and the current version can share a bucket. Until the upgrade is finalized, the previous
// version can restore the registry from the snapshots that the current version writes to the bucket.
func TestUpgradeKeepsBucketRestorable(t *testing.T) {
	previous, current := buildPrevious(t), buildCurrent(t)
	serveBucket(t)

	dir := t.TempDir()
	nodes := previous.start(t, dir, 3).Nodes
	first := nodes[0]
	robot := login{"ci", configure(t, first, "http://127.0.0.1:1/hook")}
	change(t, first, "", "storage bucket set --in-clear "+bucketURL)

	library := newPusher("library", robot.push)
	r := &rollout{t: t, nodes: nodes, robot: robot, pushers: []*pusher{library}}
	for _, n := range nodes {
		r.step("upgrade "+n.Name, func() { r.replace(n, current) })
		change(t, n, "", "storage bucket sync")
	}
	wantPendingUpgrade(t, first)

	for _, n := range nodes {
		wantNoAlarm(t, n)
		must(t, n.Stop())
	}

	t.Setenv("PIER_CLUSTER_SECRET_FILE", filepath.Join(dir, "cluster.secret"))
	restored := previous.restore(t, bucketURL+"/snapshots")
	wantRecords(t, restored, configuredRecords)
	for tag, id := range library.images {
		must(t, repeat(t.Context(), func(ctx context.Context) error { return robot.pull(ctx, restored, tag, id) }))
	}
}

// serveBucket starts an S3 server with an empty bucket, for the processes that the test starts from now on.
func serveBucket(t *testing.T) *fakes3.Gateway {
	gateway := &fakes3.Gateway{Store: fakes3.New(t)}
	server := httptest.NewServer(gateway)
	t.Cleanup(server.Close)

	t.Setenv("AWS_ENDPOINT_URL", server.URL)
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	return gateway
}

// startWithWaitingUpload starts a single node whose bucket refuses layers. Only such a node exports all bucket metrics.
func (p program) startWithWaitingUpload(t *testing.T) *process.Node {
	gateway := serveBucket(t)
	n := p.start(t, t.TempDir(), 1).Nodes[0]
	change(t, n, "", "storage bucket set --in-clear "+bucketURL)

	gateway.Intercept("^PUT .*/blobs/", fakes3.Refuse(http.StatusForbidden, "AccessDenied"))
	must(t, repeat(t.Context(), func(ctx context.Context) error { return login{}.pushNew(ctx, n, "app:waiting") }))
	return n
}
