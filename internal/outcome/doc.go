// Package outcome notices when a node's work keeps failing, whatever the cause. Handlers and background jobs tell a
// Tracker how each attempt has ended, and `pier doctor` asks it which work is failing. Start reading in tracker.go.
//
// A Tracker lives only in memory, so the node itself has to remember its crashes. No readiness probe may consult a
// Tracker, because a cause that all nodes share would then take them all out of service.
package outcome
