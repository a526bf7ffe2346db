//go:build e2e

package s3

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"pier/internal/s3"
	"pier/test/kit/harness"
	"pier/test/kit/ports"
	"pier/test/kit/process"
	"pier/test/kit/wait"
)

// A node handles various failures of its Ceph bucket. Each case uses a new node with its own key prefix, and one image
// that is stored only in the bucket.
func TestNodeSurvivesCephFailures(t *testing.T) {
	shared := startCeph(t)
	t.Setenv("AWS_ENDPOINT_URL_S3", "https://"+shared.httpsAddress)

	for _, failure := range []struct {
		name   string
		inject func(*site)
	}{
		{"credentials", (*site).loseCredentials},
		{"quota", (*site).exceedQuota},
		{"damage", (*site).damageObjects},
		{"crash", (*site).crashDuringUpload},
		{"used-prefix", (*site).refuseUsedPrefix},
		{"rollback", (*site).rollBackDisk},
		{"destruction", (*site).loseBucket},
		{"move", (*site).changeProviders},
		{"listing", (*site).cancelListing},
		{"hazards", (*site).addHazards}, // It comes last, because versioning can't be undone.
	} {
		t.Run(failure.name, func(t *testing.T) {
			own := *shared
			own.t = t

			s := &site{ceph: &own, prefix: failure.name}
			s.startNodes(1)
			s.push(0, 1000)
			s.pier("storage", "bucket", "set", s.url(), "--in-clear")
			s.emptyCache()

			failure.inject(s)
			s.emptyCache()
			s.pullAll()
		})
	}
}

func (s *site) loseCredentials() {
	s.run("radosgw-admin", "user", "suspend", "--uid", "pier")
	s.restart(keepDisk)

	s.push(1000)
	s.must(clientOf(s.nodes[0]).Pull(s.images[1]))
	s.awaitOutput("degraded", "cluster", "status")

	for d, content := range s.images[0].Blobs {
		_, _, err := clientOf(s.nodes[0]).Want(http.StatusServiceUnavailable, "GET", "/v2/team/app/blobs/"+d.String(), nil)
		if len(content) > 0 {
			s.must(err)
		}
	}

	s.run("radosgw-admin", "user", "enable", "--uid", "pier")
	s.awaitOutput("healthy", "cluster", "status")
}

func (s *site) exceedQuota() {
	s.run("radosgw-admin", "quota", "set", "--bucket", bucket, "--max-objects", "1")
	s.run("radosgw-admin", "quota", "enable", "--bucket", bucket)

	s.push(1000)
	s.awaitOutput("raise its quota", "doctor")
	s.pullAll()

	s.run("radosgw-admin", "quota", "disable", "--bucket", bucket)
	s.awaitOutput("healthy", "cluster", "status")
}

// damageObjects overwrites an image's layer in the bucket and deletes its configuration there. The node must serve
// neither.
func (s *site) damageObjects() {
	ctx, registry := s.t.Context(), clientOf(s.nodes[0])

	for d, content := range s.images[0].Blobs {
		key := s.keys("blobs/sha256/" + d.Encoded())[0]

		switch len(content) {
		case 0:
			continue
		case 1000:
			options := minio.PutObjectOptions{DisableContentSha256: true}
			_, err := s.owner.PutObject(ctx, bucket, key, bytes.NewReader(make([]byte, 1000)), 1000, options)
			s.must(err)
		default:
			s.must(s.owner.RemoveObject(ctx, bucket, key, minio.RemoveObjectOptions{}))
		}

		if _, _, err := registry.Want(http.StatusOK, "GET", "/v2/team/app/blobs/"+d.String(), nil); err == nil {
			s.t.Errorf("GET of a blob succeeded although its object %s is damaged or deleted, want an error", key)
		}
	}

	s.awaitOutput("missing or damaged: 2", "doctor")
	s.must(registry.Push(s.images[0]))
}

func (s *site) crashDuringUpload() {
	s.nodes[0].Args = []string{"--replication-rate", "8MiB"}
	s.restart(keepDisk)
	s.push(60 << 20)

	findUpload := func() error {
		for upload := range s.owner.ListIncompleteUploads(s.t.Context(), bucket, s.prefix+"/blobs/", true) {
			return upload.Err
		}
		return errors.New("there is no multipart upload")
	}
	wait.Until(s.t, stepTimeout, "the upload begins", findUpload)
	s.must(s.nodes[0].Kill())
	s.must(findUpload())

	// Abort the interrupted multipart upload now. In production, the daily listing of the bucket does so after a week.
	s.folder().AbortUploads(s.t.Context(), "blobs", func(_ string, began time.Time) bool { return !began.IsZero() })
	if findUpload() == nil {
		s.t.Error("the interrupted multipart upload still exists after AbortUploads, want it removed")
	}

	s.nodes[0].Args = nil
	s.restart(keepDisk)
}

// refuseUsedPrefix checks that a new node refuses a bucket prefix that holds another cluster's data, and suggests a
// restore.
func (s *site) refuseUsedPrefix() {
	stranger := &site{ceph: s.ceph}
	stranger.startNodes(1)
	stranger.awaitOutput("pier backup restore "+s.url()+"/snapshots",
		"storage", "bucket", "set", s.url(), "--in-clear")
}

func (s *site) rollBackDisk() {
	saved := filepath.Join(s.t.TempDir(), "saved")
	s.restart(func(node *process.Node) error { return os.CopyFS(saved, os.DirFS(node.DataDir)) })
	s.pier("storage", "bucket", "sync")

	s.restart(func(node *process.Node) error {
		return errors.Join(os.RemoveAll(node.DataDir), os.Rename(saved, node.DataDir))
	})
	s.awaitOutput("paused", "storage", "bucket", "show")
	s.pier("storage", "bucket", "resume", "--yes")
}

func (s *site) loseBucket() {
	backup := filepath.Join(s.t.TempDir(), "backup")
	s.pier("backup", "create", backup)

	s.destroy(s.nodes[0])
	s.emptyPrefix()
	s.pier("backup", "restore", backup, "--without-layers")

	s.nodes[0].Args = []string{"--blob-source", backup}
	s.restart(keepDisk)
	s.nodes[0].Args = nil

	s.pier("storage", "bucket", "set", s.url(), "--in-clear")
}

func (s *site) changeProviders() {
	s.pier("storage", "bucket", "pause")

	s.must(s.owner.MakeBucket(s.t.Context(), "second", minio.MakeBucketOptions{}))
	for _, key := range s.keys("") {
		to := minio.CopyDestOptions{Bucket: "second", Object: key}
		_, err := s.owner.CopyObject(s.t.Context(), to, minio.CopySrcOptions{Bucket: bucket, Object: key})
		s.must(err)
	}

	s.pier("storage", "bucket", "resume", "s3://second/"+s.prefix, "--endpoint", "http://"+s.httpAddress, "--yes")
	s.emptyPrefix()
}

// cancelListing checks that a canceled listing returns an error. If it looked complete, a cluster that takes over the
// bucket would consider good objects missing, and a leader could overlook a notice in the bucket.
func (s *site) cancelListing() {
	ctx, cancel := context.WithCancel(s.t.Context())
	defer cancel()

	for _, when := range []string{"after its first entry", "before it begins"} {
		var last error
		for _, last = range s.folder().List(ctx, "", true) {
			cancel()
		}

		if !errors.Is(last, context.Canceled) {
			s.t.Errorf("a listing that is canceled %s ends with %v, want context.Canceled", when, last)
		}
	}
}

// addHazards checks that the doctor warns about a lifecycle rule and about versioning on the bucket.
func (s *site) addHazards() {
	expiry := lifecycle.Rule{ID: "expiry", Status: "Enabled", Expiration: lifecycle.Expiration{Days: 30}}
	s.must(s.owner.SetBucketLifecycle(s.t.Context(), bucket, &lifecycle.Configuration{Rules: []lifecycle.Rule{expiry}}))
	s.awaitOutput("lifecycle rule", "doctor")

	s.must(s.owner.EnableVersioning(s.t.Context(), bucket))
	s.awaitOutput("has versioning", "doctor")
}

// Three nodes with 200 MB disks can import 1 GB of images, even if the data arrives faster than they can upload it to
// the bucket.
func TestImportCanExceedDiskSize(t *testing.T) {
	source := &site{ceph: startCeph(t)}
	source.startNodes(1)
	for range 20 {
		source.push(30e6, 20e6)
	}

	var hosts []process.Host
	for range 3 {
		dir := filepath.Join(t.TempDir(), "disk")
		harness.SmallDisk(t, dir, 200e6)
		hosts = append(hosts, process.Host{
			Listen: ports.Address(t), ClusterListen: ports.Address(t), DataDir: dir, Args: []string{"--disk-reserve", "20MB"},
		})
	}

	s := &site{ceph: source.ceph, prefix: "pier", images: source.images}
	s.startNodes(len(hosts), hosts...)
	s.pier("storage", "bucket", "set", s.url(), "--endpoint", "http://"+s.httpAddress, "--in-clear")
	s.pier("import", source.nodes[0].URL)
	s.pullAll()

	s.pier("repo", "rm", "team/app", "--yes")
	s.pier("storage", "gc", "--now", "--yes")
	wait.Until(t, stepTimeout, "the objects are deleted", func() error {
		if keys := s.keys("blobs/"); len(keys) > 0 {
			return fmt.Errorf("%d objects are left in the bucket, want none: %q", len(keys), keys)
		}
		return nil
	})
}

func (s *site) url() string { return "s3://" + bucket + "/" + s.prefix }

func (s *site) folder() *s3.Folder {
	folder, err := s3.Open(s.url(), s3.Options{})
	s.must(err)
	return folder
}

func (s *site) keys(below string) []string {
	var keys []string
	options := minio.ListObjectsOptions{Prefix: s.prefix + "/" + below, Recursive: true}

	for object := range s.owner.ListObjectsIter(s.t.Context(), bucket, options) {
		s.must(object.Err)
		keys = append(keys, object.Key)
	}
	return keys
}

func (s *site) emptyPrefix() {
	for _, key := range s.keys("") {
		s.must(s.owner.RemoveObject(s.t.Context(), bucket, key, minio.RemoveObjectOptions{}))
	}
}

func keepDisk(*process.Node) error { return nil }

func (s *site) restart(whileStopped func(*process.Node) error) {
	node := s.nodes[0]
	s.must(node.Stop())
	s.must(whileStopped(node))
	s.must(node.Start())
	s.must(node.WaitReady(s.t.Context()))
}

// emptyCache uploads a single node's blobs to the bucket, and removes them from its disk.
func (s *site) emptyCache() {
	s.pier("storage", "bucket", "sync")
	s.restart(func(node *process.Node) error { return os.RemoveAll(filepath.Join(node.DataDir, "blobs")) })
}

// awaitOutput repeats a command until it prints a text, whatever its exit code is.
func (s *site) awaitOutput(text string, args ...string) {
	s.t.Helper()

	wait.Until(s.t, time.Minute, "a command prints "+text, func() error {
		output, err := s.nodes[0].Pier(s.t.Context(), args...)
		if all := fmt.Sprint(output, err); !strings.Contains(all, text) {
			return errors.New(all)
		}
		return nil
	})
}
