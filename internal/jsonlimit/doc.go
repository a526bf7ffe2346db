// Package jsonlimit keeps dense JSON from exhausting the node's memory. A list element takes as little as two bytes of
// JSON, but hundreds of bytes once it is decoded, so limiting the size of the input isn't enough. Start with [Check].
package jsonlimit
