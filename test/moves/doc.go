// Package moves tests imports and bundles with whole nodes: each format of package layout, and broken and hostile
// sources. Package clients does the same with the files of real programs.
package moves
