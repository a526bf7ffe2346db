//go:build e2e

package s3

import (
	"testing"

	"pier/api/backup"
	"pier/cmd/pier/repair"
	"pier/test/kit/harness"
)

func TestBackupToCephRestores(t *testing.T) {
	gateway := startCeph(t)

	for scheme, address := range map[string]string{"http": gateway.httpAddress, "https": gateway.httpsAddress} {
		t.Run(scheme, func(t *testing.T) {
			t.Setenv("AWS_ENDPOINT_URL_S3", scheme+"://"+address)
			backUpAndRestore(t, "s3://"+bucket+"/"+scheme)
		})
	}
}

func noProgress(int64, int64) {}

func backUpAndRestore(t *testing.T, location string) {
	c := harness.StartWith(t, 1, harness.Options{Loopback: true})
	node := c.Nodes[0]

	// One layer is empty, one fits into a single request, and one needs a multipart upload.
	image := harness.NewImage("team/app", "1", 0, 1000, 12<<20)
	c.Must(node.Push(image))

	target, err := backup.Open(location, backup.Options{})
	c.Must(err)
	_, err = target.Run(t.Context(), node.Control(), noProgress)
	c.Must(err)

	point, err := target.Run(t.Context(), node.Control(), noProgress)
	c.Must(err)
	if point.NewFiles != 0 {
		t.Errorf("the second backup copied %d files, want none because nothing has changed", point.NewFiles)
	}

	keep, err := backup.ParseKeep("1d")
	c.Must(err)
	c.Must(target.Expire(t.Context(), keep, point.Cluster))

	verified, err := target.Verify(t.Context())
	c.Must(err)
	if len(verified.Faults) > 0 || verified.Files != len(image.Blobs) {
		t.Errorf("Verify checked %d of %d files and found the faults %q, want all files and no faults",
			verified.Files, len(image.Blobs), verified.Faults)
	}

	node.Kill()
	node.Wipe()
	c.Must(repair.Restore(node.Dir, "", func(state string, blobs backup.Paths) error {
		lost, err := target.Restore(t.Context(), point, state, blobs, noProgress)
		if len(lost) > 0 {
			t.Errorf("the restore reports %v as lost, want nothing lost", lost)
		}
		return err
	}))

	node.Start()
	c.WaitReady()
	c.Whole(image)
}
