// Package signature reads the signatures of cosign, and verifies them with public keys. It uses neither the network nor
// the state.
//
// Only the signed bytes say what is signed. Annotations, media types and the subject of a manifest are not signed, so
// nothing here relies on them. The repository's name in the signed bytes is ignored, so that copies stay valid.
package signature
