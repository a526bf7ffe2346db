// Package oci parses the names and the manifests of the OCI distribution and image specs. Start reading in names.go.
// Reference is the one reader of the image names that people type, paste or list in files.
//
// The replicated state stores the results of ParseManifest, and refuses commands whose names don't parse. All versions
// of Pier must apply the Raft log in the same way, so those results and the parser's limits must never change.
package oci
