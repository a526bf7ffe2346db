package api

import (
	"context"

	"pier/images/overview"
	"pier/images/report"
)

// scanCollector counts the vulnerable images, and shows whether `pier scan run` keeps up on registries that use it. It
// exports no names, because the metrics may be public.
func scanCollector(findings *overview.Overview) collectorFunc {
	return func(out metricWriter) {
		tally, err := findings.Monitor(context.Background())
		if err != nil {
			return
		}

		hasReports := tally.Images > tally.Unscanned || tally.Worst != report.Counts{}
		if hasReports {
			writeVulnerableImages(out, tally)
		}
		if !tally.UsesScanner() {
			return
		}

		lastSuccess := max(tally.LastScan.Unix(), 0)
		out.gauge("pier_scan_last_success_timestamp_seconds", float64(lastSuccess),
			"Time of the newest report from `pier scan run`, or 0 if all scans have failed.")
		out.gauge("pier_scan_images", float64(tally.Images),
			"Live images: those that have a tag, are in use, or were pulled within 30 days.")
		out.gauge("pier_scan_unscanned_images", float64(tally.Unscanned), "Images without a successful vulnerability scan.")
		out.gauge("pier_scan_incomplete_images", float64(tally.Incomplete),
			"Images without a recent, complete scan. Their verdict is unknown, unless they have findings.")
		out.gauge("pier_scan_failed_images", float64(tally.Failed), "Images whose last scan failed.")
		out.gauge("pier_scan_unreadable_images", float64(tally.Unreadable), "Images with a report that can't be read.")
		out.gauge("pier_scan_counting_repositories", float64(tally.Counting),
			"Repositories that are still being counted for the other scan metrics.")

		if !tally.OldestScan.IsZero() {
			out.gauge("pier_scan_oldest_report_timestamp_seconds", float64(tally.OldestScan.Unix()),
				"Time of the last report for the image that `pier scan run` has scanned least recently.")
		}
	}
}

func writeVulnerableImages(out metricWriter, tally overview.Tally) {
	for severity, count := range tally.BySeverity {
		out.with("severity", report.Severity(severity).String()).gauge("pier_scan_vulnerable_images", float64(count),
			"Live images, by the severity of their worst finding that isn't dismissed.")
	}
	out.gauge("pier_scan_critical_images_in_use", float64(tally.CriticalInUse),
		"Images in use that have critical findings.")
}
