package api

import (
	"context"

	"pier/fsm"
	"pier/images/bucket"
	"pier/internal/model"
)

// bucketCollector exports the metrics of the S3 bucket, if there is one. It sends no request.
func bucketCollector(state *fsm.State, b *bucket.Bucket) collectorFunc {
	return func(out metricWriter) {
		mode := b.Mode()
		progress, err := state.BucketProgress()
		if err != nil || mode == model.NoBucket {
			return
		}

		report := b.Report(context.Background())
		out.boolean("pier_bucket_healthy", report.Fault == "", "Whether this node can use the bucket.")
		out.boolean("pier_bucket_paused", mode == model.BucketPaused, "Whether the bucket is paused.")
		out.counter("pier_bucket_sent_bytes_total", float64(report.Sent), "Bytes of blobs uploaded to the bucket.")
		out.counter("pier_bucket_received_bytes_total", float64(report.Received), "Bytes of blobs read from the bucket.")

		out.counter("pier_bucket_requests_total", float64(b.Requests.Total.Load()), "S3 requests, including retries.")
		out.counter("pier_bucket_errors_total", float64(b.Requests.Errors.Load()), "Failed S3 requests, except status 404.")
		out.histogram("pier_bucket_latency_seconds", &b.Requests.Latency, "Time until S3 responds, except to uploads.")

		hits, misses := b.Blobs.CacheHits()
		out.counter("pier_bucket_cache_hits_total", float64(hits), "Blob pulls that this node's disk has served.")
		out.counter("pier_bucket_cache_misses_total", float64(misses), "Blob pulls that needed another source.")

		out.gauge("pier_bucket_stored_bytes", float64(progress.Stored.Bytes), "Size of the blobs in the bucket.")
		out.gauge("pier_bucket_waiting_bytes", float64(progress.Waiting.Bytes), "Size of the blobs that await their upload.")
		out.gauge("pier_bucket_suspect_objects", float64(progress.Suspect.Count), "Objects that may be missing or damaged.")

		out.gauge("pier_bucket_snapshot_timestamp_seconds", float64(progress.Snapshot.Time/1000),
			"Time of the newest snapshot in the bucket, or 0 before the first.")
		out.boolean("pier_bucket_snapshot_outdated", progress.HasChanges,
			"Whether images or settings have changed since that snapshot.")
		if report.OldestUpload > 0 {
			out.gauge("pier_bucket_oldest_upload_timestamp_seconds", float64(report.OldestUpload),
				"Time since which a blob on this node has awaited its upload; absent if none does.")
		}
	}
}
