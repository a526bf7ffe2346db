// Package signature parses cosign signatures and verifies them against public keys. It uses neither the network nor
// the replicated state. Start with Read, which extracts the signatures from a layer, and Key.Verifies.
//
// Only the signed payload determines which image a signature is for. Annotations, media types and the subject of a
// manifest aren't signed, so this package doesn't trust them. The repository name in the payload is ignored, so that a
// signature stays valid when its image is copied or mirrored.
package signature
