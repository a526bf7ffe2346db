package inspect

import (
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

// statementTypes are the layer types of the signatures and attestations that cosign 2 and BuildKit write.
var statementTypes = []string{
	"application/vnd.dev.cosign.simplesigning.v1+json",
	"application/vnd.dsse.envelope.v1+json",
	"application/vnd.in-toto+json",
}

// LooksAttached recognizes an attachment that names no subject, and that has lost the tag or the index that tied it to
// its image. That happens whenever cosign 2 adds a signature, or a client rewrites its index of referrers. Clients
// choose media types freely, so the result is suitable for display but not for security decisions.
func (in *Inspection) LooksAttached(d digest.Digest) bool {
	manifest := in.Manifest(d, MaxListed)

	if len(manifest.Manifests) > 0 {
		lacksSubject := func(entry Entry) bool { return in.Manifest(entry.Digest, MaxListed).Subject.Digest == "" }
		return !slices.ContainsFunc(manifest.Manifests, lacksSubject)
	}

	isOtherContent := func(layer oci.Descriptor) bool { return !slices.Contains(statementTypes, layer.MediaType) }
	return len(manifest.Layers) > 0 && !slices.ContainsFunc(manifest.Layers, isOtherContent)
}
