// Package report reads the documents that are attached to images: vulnerability scans, SBOMs and provenance. It also
// reads Helm charts.
//
// Start with Parse and ParseChart, which turn a document into a Report without any I/O. A Reader finds the documents of
// an image in the state, and caches the parsed results. A Search looks for a package or a vulnerability in the
// documents of many images, and a Comparison finds what is new in a scan that is being pushed.
//
// Findings take much memory, so a call works in two steps. It first decides from the headers of the documents which
// of them count (documents.go). It then waits for a turn of the Budget, in which it unpacks their entries (load.go).
//
// Invariants:
//   - A Reader parses and unpacks documents only within a turn. Nobody waits for a turn while holding one.
//   - Anyone who may push can attach a document, so its size, its number of entries and each string in it are limited.
//   - A document replaces only an earlier one of the same tool, kind, name and author. A Summary covers all others, or
//     lists them as pending, unreadable or omitted.
//   - Documents aren't verified, and never decide whether a pull is allowed.
//   - The state has no index of reports, and a node can drop its cache at any time.
//   - A document is returned only if the repository contains its blob, even if it is already cached.
//   - Reader.Cached never reads a blob.
//
// Most of the package's tests are in test/integration/images/report_*.go.
package report
