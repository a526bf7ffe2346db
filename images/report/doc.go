// Package report reads what is attached to images: scan reports, SBOMs and provenance. It also reads Helm charts.
//
// Parse and ParseChart are pure. A Reader finds the attachments of an image in the state, and caches the results.
// A Search looks for a package or a vulnerability in the documents of many images.
//
// Invariants:
//   - Everyone that may push can attach a document, so its size, its number of entries and each text are bounded.
//   - Nothing here is verified, and nothing here decides about a pull.
//   - The state has no index of reports. A node can drop its cache at any time.
//   - A document is read only if the repository has its blob, also when the cache has it.
//   - Reader.Cached never reads a blob.
package report
