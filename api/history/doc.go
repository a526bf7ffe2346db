// Package history remembers a node's pushes, pulls and disk use for a day, so that the web UI can draw them without a
// monitoring system. It keeps them in memory, and begins anew when the node starts.
package history
