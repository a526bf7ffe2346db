package promises

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"filippo.io/age"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/opencontainers/go-digest"

	"pier/api/backup"
	"pier/blobsync/store"
	"pier/cmd/pier/repair"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// newAgeKey returns an age recipient, and a file with its identity.
func newAgeKey(t testing.TB) (recipient, file string) {
	t.Helper()
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	file = filepath.Join(t.TempDir(), "identity")
	if err := os.WriteFile(file, []byte(key.String()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return key.Recipient().String(), file
}

// An encrypted backup can be restored with each of its keys, and with no other. A run with different recipients is
// refused.
func TestEncryptedBackupOpensOnlyWithItsKeys(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		img := harness.NewImage("team/app", "1", 0, 1, 64<<10, 200_000)
		c.Must(c.Nodes[0].Push(img))

		alice, aliceKey := newAgeKey(t)
		bob, bobKey := newAgeKey(t)
		eve, eveKey := newAgeKey(t)
		path := filepath.Join(t.TempDir(), "saved")

		for i, want := range []int{len(img.Blobs), 0} {
			p, err := openBackupTarget(c, path, backup.Options{EncryptTo: []string{alice, bob}}).Run(t.Context(),
				c.Nodes[0].Control(), noProgress)
			c.Must(err)
			if p.NewFiles != want {
				t.Errorf("backup run %d copied %d files, want %d", i, p.NewFiles, want)
			}
		}

		for _, to := range [][]string{nil, {alice}, {alice, bob, eve}} {
			_, err := openBackupTarget(c, path, backup.Options{EncryptTo: to}).Run(t.Context(), c.Nodes[0].Control(), noProgress)
			if err == nil || !strings.Contains(err.Error(), "is encrypted to") {
				t.Errorf("backup for the different recipients %q = %v, want an error that names the existing ones", to, err)
			}
		}

		points, err := openBackupTarget(c, path, backup.Options{}).Points(t.Context())
		if err != nil || len(points) != 2 {
			t.Fatalf("listing the backups without a key = %v, %v, want 2 backups", points, err)
		}

		for _, key := range []string{aliceKey, bobKey} {
			from := openBackupTarget(c, path, backup.Options{Identity: key})
			if found, err := from.Verify(t.Context()); err != nil || len(found.Faults) > 0 || found.Files != len(img.Blobs) {
				t.Errorf("Verify = %d files, faults %q, %v, want %d files and no faults",
					found.Files, found.Faults, err, len(img.Blobs))
			}

			dir := t.TempDir()
			lost, err := from.Restore(t.Context(), points[1], filepath.Join(dir, "state.db"), func(d digest.Digest) string {
				return store.Path(dir, d)
			}, noProgress)
			if err != nil || len(lost) > 0 {
				t.Errorf("blobs missing from the restore = %v, %v, want none", lost, err)
			}

			for d, want := range img.Blobs {
				var got bytes.Buffer
				if err := from.ReadBlob(t.Context(), d, &got); err != nil || !bytes.Equal(got.Bytes(), want) {
					t.Errorf("ReadBlob(%s) = %d bytes, %v, want the %d pushed bytes", d, got.Len(), err, len(want))
				}
			}
			if err := from.ReadBlob(t.Context(), digest.FromString("absent"), nil); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("ReadBlob of an absent blob = %v, want fs.ErrNotExist", err)
			}
		}

		wrongKeys := func(keys ...string) {
			for _, key := range keys {
				_, err := openBackupTarget(c, path, backup.Options{Identity: key}).Verify(t.Context())
				if err == nil || !strings.Contains(err.Error(), "add --identity") {
					t.Errorf("Verify with the wrong key %q = %v, want the advice to add --identity", key, err)
				}
			}
		}
		wrongKeys("", eveKey)

		// The key is enough to read the backups, even if the recipients file is damaged.
		for _, damaged := range []string{"", eve} {
			c.Must(os.WriteFile(filepath.Join(path, "recipients"), []byte(damaged), 0o600))
			found, err := openBackupTarget(c, path, backup.Options{Identity: bobKey}).Verify(t.Context())
			if err != nil || len(found.Faults) > 0 || found.Files != len(img.Blobs) {
				t.Errorf("Verify with the recipients file %q = %d files, faults %q, %v, want all files and no faults",
					damaged, found.Files, found.Faults, err)
			}
		}

		c.Must(os.Remove(filepath.Join(path, "recipients")))
		wrongKeys(eveKey)
	})
}

// serveS3 starts a server, points AWS_ENDPOINT_URL at it, and returns its address.
func serveS3(t *testing.T, n *faultnet.Net, h http.Handler) string {
	t.Helper()
	lis, err := n.Of("s3").Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: lis, Config: &http.Server{Handler: h}}
	server.Start()
	t.Cleanup(server.Close)
	t.Setenv("AWS_ENDPOINT_URL", server.URL)
	return lis.Addr().String()
}

// startS3 runs an S3 server with the bucket "backups", and returns a client of it.
func startS3(t *testing.T, n *faultnet.Net) *minio.Client {
	t.Helper()
	address := serveS3(t, n, gofakes3.New(s3mem.New()).Server())
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	s3, err := minio.New(address, &minio.Options{Creds: credentials.NewEnvAWS(), Transport: n.Of("test").Transport()})
	if err == nil {
		err = s3.MakeBucket(t.Context(), "backups", minio.MakeBucketOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	return s3
}

// A bucket that is over its quota refuses all writes, even of the lock's empty file. Without the lock no old backup is
// removed, and the error says what to do, also if the bucket gets full after the backup has begun.
func TestBackupToFullBucketFailsAndRemovesNothing(t *testing.T) {
	bubble.Serial(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		s3 := startS3(t, c.Net)
		for range 2 {
			_, err := openBackupTarget(c, "s3://backups", backup.Options{}).Run(t.Context(), c.Nodes[0].Control(), noProgress)
			c.Must(err)
		}

		before := readS3Objects(c, s3, "")
		keep, err := backup.ParseKeep("1d")
		c.Must(err)

		proxy := httputil.NewSingleHostReverseProxy(s3.EndpointURL())
		proxy.Transport = c.Net.Of("proxy").Transport()

		for room := range 2 {
			var writes atomic.Int32
			serveS3(t, c.Net, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method != http.MethodPut || int(writes.Add(1)) <= room {
					proxy.ServeHTTP(w, r)
					return
				}
				w.WriteHeader(http.StatusBadRequest)
				_, _ = io.WriteString(w, "<Error><Code>XMinioAdminBucketQuotaExceeded</Code></Error>")
			}))

			_, err := openBackupTarget(c, "s3://backups", backup.Options{}).RunAndExpire(t.Context(), c.Nodes[0].Control(),
				keep, noProgress)
			if err == nil || !strings.Contains(err.Error(), "raise the bucket's quota") {
				t.Errorf("backup with space for %d files = %v, want the advice to raise the quota", room, err)
			}
			if after := readS3Objects(c, s3, ""); !maps.EqualFunc(before, after, bytes.Equal) {
				t.Errorf("a failed backup with space for %d files changed the bucket: %d objects before, %d after",
					room, len(before), len(after))
			}
		}
	})
}

// readS3Objects returns the content of all objects below a prefix.
func readS3Objects(c *harness.Cluster, s3 *minio.Client, prefix string) map[string][]byte {
	out := make(map[string][]byte)
	for o := range s3.ListObjectsIter(c.T.Context(), "backups",
		minio.ListObjectsOptions{Prefix: prefix, Recursive: true}) {
		c.Must(o.Err)
		object, err := s3.GetObject(c.T.Context(), "backups", o.Key, minio.GetObjectOptions{})
		c.Must(err)
		out[o.Key], err = io.ReadAll(object)
		c.Must(errors.Join(err, object.Close()))
	}
	return out
}

// An interrupted backup to S3 resumes where it stopped. The next backup repairs a flipped bit and a missing object, and
// a new cluster can be restored from it.
func TestBackupToS3ResumesRepairsAndRestores(t *testing.T) {
	tier.Full(t)

	for _, encrypted := range []bool{false, true} {
		bubble.Serial(t, func(t *testing.T) {
			t.Log("encrypted:", encrypted)
			c := harness.Start(t, 1)
			s3 := startS3(t, c.Net)
			x, img := c.Nodes[0], harness.NewImage("team/app", "1", 1000, 2000, 3000, 4000, 5000, 20<<20)
			c.Must(x.Push(img))
			var keys backup.Options
			if encrypted {
				to, file := newAgeKey(t)
				keys = backup.Options{EncryptTo: []string{to}, Identity: file}
			}
			folder := "encrypted-" + fmt.Sprint(encrypted)
			saved := openBackupTarget(c, "s3://backups/"+folder, keys)
			ctx, interrupt := context.WithCancel(t.Context())
			if _, err := saved.Run(ctx, x.Control(), func(int64, int64) { interrupt() }); err == nil {
				t.Error("an interrupted backup succeeded, want an error")
			}
			copied := readS3Objects(c, s3, folder+"/blobs/")
			p, err := saved.Run(t.Context(), x.Control(), noProgress)
			c.Must(err)
			// Check that the resumed backup copied no file twice. The two counts may add up to less than the total, because the
			// S3 server can still store a file after the interruption.
			if len(copied) == 0 || len(copied)+p.NewFiles > len(img.Blobs) {
				t.Errorf("of %d files, %d were copied before the interruption and %d after; want some before, and none twice",
					len(img.Blobs), len(copied), p.NewFiles)
			}
			all := readS3Objects(c, s3, folder+"/")
			for name, data := range all {
				readable := strings.HasSuffix(name, "/summary.json") || strings.HasSuffix(name, "/blobs.zst") ||
					strings.HasSuffix(name, "/recipients") || len(data) == 0
				if encrypted && !readable && !bytes.HasPrefix(data, []byte("age-encryption.org/")) {
					t.Errorf("the object %s of an encrypted backup has no age header, want it encrypted", name)
				}
			}

			blobs := readS3Objects(c, s3, folder+"/blobs/")
			names := slices.Sorted(maps.Keys(blobs))
			data := blobs[names[0]]
			data[len(data)/2] ^= 1
			_, err = s3.PutObject(t.Context(), "backups", names[0], bytes.NewReader(data), int64(len(data)),
				minio.PutObjectOptions{})
			c.Must(err)
			c.Must(s3.RemoveObject(t.Context(), "backups", names[1], minio.RemoveObjectOptions{}))
			if found, err := saved.Verify(t.Context()); err != nil || len(found.Faults) != 2 {
				t.Errorf("Verify with a damaged and a missing object = %q, %v, want 2 faults", found.Faults, err)
			}
			p, err = saved.Run(t.Context(), x.Control(), noProgress)
			c.Must(err)
			if p.NewFiles != 2 {
				t.Errorf("the backup after the damage copied %d files, want 2", p.NewFiles)
			}
			keep, err := backup.ParseKeep("1m")
			c.Must(err)
			c.Must(saved.Expire(t.Context(), keep, p.Cluster))
			if found, err := saved.Verify(t.Context()); err != nil || len(found.Faults) > 0 || found.Files != len(img.Blobs) {
				t.Errorf("Verify after the repair = %d files, faults %q, %v, want all files and no faults",
					found.Files, found.Faults, err)
			}
			if points, err := saved.Points(t.Context()); err != nil || len(points) != 1 ||
				len(readS3Objects(c, s3, folder+"/")) > len(all) {
				t.Errorf("backups after expiry = %v, %v, with the objects %v; want one backup and no extra objects",
					points, err, slices.Collect(maps.Keys(readS3Objects(c, s3, folder+"/"))))
			}

			x.Kill()
			x.Wipe()
			c.Must(repair.Restore(x.Dir, "", func(state string, blob backup.Paths) error {
				lost, err := saved.Restore(t.Context(), p, state, blob, noProgress)
				if len(lost) > 0 {
					t.Errorf("blobs missing from the restore = %v, want none", lost)
				}
				return err
			}))
			x.Start()
			c.WaitReady()
			c.Whole(img)
		})
	}
}
