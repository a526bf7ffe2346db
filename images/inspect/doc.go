// Package inspect answers questions about the contents of an image: its platforms, its configuration, its creation
// time and its attachments. Pages, commands, signature checks and transfers all use it, so that they agree.
//
// Start with DecodeManifest, which works on bytes from any source, and with Inspection, which works on the images in
// the replicated state, and limits what one image can cost.
//
// Manifests and configurations come from untrusted clients, and an artifact may put anything in them. The readers
// return an error for whatever they can't read, understand or list to the end, so that no caller mistakes an unknown
// answer for an empty one. Only Display is lenient, and a test in test/repo keeps it out of code that permits or
// deletes.
//
// Decoded JSON can take a hundred times its size in memory, so callers choose a byte limit. This package does not
// decide whether a manifest is valid: oci.ParseManifest does that inside the state machine.
package inspect
