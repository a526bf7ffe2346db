package doctor

import (
	"pier/api/client"
	"pier/internal/units"
)

// checkCompaction warns if the last attempt to compact the state file has failed.
func (d *Doctor) checkCompaction() client.Finding {
	stats := d.State.CompactionStats()
	if stats.Err == nil {
		return client.Finding{}
	}

	return client.Warning("compaction",
		client.Textf("the state file takes %s, and its compaction failed: %s", units.FormatSize(stats.Size), stats.Err),
		"fix the cause, and run `pier cluster compact` on this node")
}
