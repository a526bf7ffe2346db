package promises

import (
	"io"
	"testing"

	"pier/api/client"
	"pier/test/kit/fakes3"
)

// BenchmarkBucketPull pulls a layer from a node with a bucket, over the simulated network but on the real clock. For
// the cold pulls, a full disk keeps the node from caching the layer. The setup takes about half a minute.
func BenchmarkBucketPull(b *testing.B) {
	const size = 32 * mib

	s := newSite(b, 1, fakes3.New(b))
	path, _ := largestBlob(s.push("app", size))
	call(s, client.SetBucket, settings)
	s.moveBlobsToBucket()

	pull := func(ranges string, length int64) func(*testing.B) {
		return func(b *testing.B) {
			b.SetBytes(length)
			for b.Loop() {
				body := s.startDownload(b.Context(), path, ranges)
				n, err := io.Copy(io.Discard, body)
				_ = body.Close()
				if n != length {
					b.Fatalf("the pull returned %d bytes and %v, want %d bytes", n, err, length)
				}
			}
			b.ReportMetric(float64(len(s.s3.TakeRequests(objectReads)))/float64(b.N), "bucket-reads/op")
		}
	}
	pullInAllWays := func(b *testing.B) {
		b.Run("whole", pull("", size))
		b.Run("open-ended", pull("bytes=1000-", size-1000))
		b.Run("closed", pull("bytes=1000-16000999", 16_000_000))
	}

	s.Nodes[0].Disk.Fill(-1 << 40)
	s.s3.TakeRequests("")
	b.Run("cold", pullInAllWays)

	s.Nodes[0].Disk.Free()
	coldLayer{site: s, path: path}.get("") // This pull fills the cache.
	s.s3.TakeRequests("")
	b.Run("cached", pullInAllWays)
}
