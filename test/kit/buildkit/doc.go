// Package buildkit derives any number of builds from what real BuildKit has pushed. Start with [NewSource].
//
// The files in testdata were recorded from BuildKit 0.35.1, which built this Dockerfile twice:
//
//	FROM scratch
//	COPY base /base
//	COPY a /a
//	ENTRYPOINT ["/a"]
//
// Both builds had attest:provenance=mode=min,inline-only=true, and exported a registry cache with mode=max. The options
// oci-artifact and image-manifest were true for the folder current, and false for the folder older. Afterwards, the
// registry's address was replaced, along with the digests that depend on it.
//
// A derived build differs from the recording only in its layers, its invocation ID and the resulting digests. The
// layers can't be unpacked.
package buildkit
