// Package node connects the parts of Pier (state, cluster, blobs, images, API) to a node, starts it and stops it.
// `pier serve`, `pier dev` and the tests start nodes with it. Decisions belong in the parts, not here.
package node
