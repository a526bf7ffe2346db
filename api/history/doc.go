// Package history remembers a node's pushes, pulls and disk use for a day, so that the web UI can draw them without a
// monitoring system. A file keeps them over a restart.
package history
