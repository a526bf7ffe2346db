// Package inspect answers questions about the contents of an image: its platforms, its configuration, its creation
// time and its attachments. Pages, commands, signature checks and transfers all use it, so that they agree.
//
// Start with DecodeManifest, which works on bytes from any source, and with Inspection, which works on the images in
// the replicated state, and limits what one image can cost.
//
// Manifests and configurations come from untrusted clients, and an artifact may put anything in them. Decoding is
// therefore lenient, and leaves a field empty if its value has the wrong type. Decoded JSON can take a hundred times
// its size in memory, so callers choose a byte limit. This package does not decide whether a manifest is valid:
// oci.ParseManifest does that inside the state machine.
package inspect
