package admin

import (
	"context"
	"strconv"
	"time"

	"pier/api/client"
)

// maxScanAge is how old the newest scan may be before doctor warns about it. It allows for weekly scans.
const maxScanAge = 8 * 24 * time.Hour

// checkScans warns if scans have stopped or are failing. It is silent on a registry that doesn't use `pier scan`.
func (d Doctor) checkScans(ctx context.Context) []client.Finding {
	tally, err := d.overview.Monitor(ctx)
	if err != nil || !tally.UsesScanner() {
		return nil
	}

	isOverdue := time.Since(tally.LastScan) > maxScanAge

	switch {
	case isOverdue && tally.Counting > 0:
		return []client.Finding{client.Fine("scans", "this node is still counting the scan reports")}
	case isOverdue && !tally.LastScan.IsZero():
		return []client.Finding{client.Warning("scans",
			client.Textf("the last successful scan was made at %s", tally.LastScan.UTC().Format(time.RFC3339)),
			"check that `pier scan` is still running, and read its log")}
	case tally.Failed > 0:
		return []client.Finding{client.Warning("scans",
			client.Textf("images whose last scan failed: %s", strconv.Itoa(tally.Failed)),
			"read the errors on the Security page, or in the log of `pier scan`")}
	}
	return []client.Finding{client.Fine("scans", "there is a recent scan")}
}
