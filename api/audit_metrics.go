package api

import (
	"pier/api/audit"
	"pier/fsm"
)

// auditCollector reports the size of the replicated audit log, and what it lacks.
func auditCollector(state *fsm.State, own *audit.Log) collectorFunc {
	return func(out metricWriter) {
		out.counter("pier_audit_unreplicated_total", float64(own.Unreplicated()),
			"Administrative changes that are only in this node's audit log, for example during an upgrade.")

		stats, err := state.AuditStats()
		if err != nil {
			return
		}

		dropped := make(map[string]uint64)
		for _, drop := range stats.Drops {
			dropped[drop.Class] += drop.Count
		}

		for class, size := range stats.Bytes {
			ofClass := out.with("class", class)
			ofClass.gauge("pier_audit_replicated_bytes", float64(size), "Size of the replicated audit records.")
			ofClass.counter("pier_audit_displaced_total", float64(dropped[class]),
				"Replicated audit records that were dropped to make space for newer ones.")
		}
	}
}
