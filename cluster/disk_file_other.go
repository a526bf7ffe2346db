//go:build !linux

package cluster

// fileID returns a string that usually changes when the file at path is replaced by a copy.
func fileID(path string) (string, error) { return inodeID(path) }
