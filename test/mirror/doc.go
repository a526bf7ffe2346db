// Package mirror tests whole nodes that pull from an upstream: first pulls, each failure of the upstream, delays,
// copies ahead, eviction, and attacks.
package mirror
