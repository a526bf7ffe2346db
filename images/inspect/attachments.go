package inspect

import (
	"cmp"
	"path"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
)

const (
	// maxAttachments limits the referrers that Reader.Attachments returns.
	maxAttachments = 20
	// maxTypeLength is the length of the longest valid media type (RFC 6838).
	maxTypeLength = 255
)

// IsAttachmentTag reports whether a tag is named after a digest, like sha256-….sig. Clients use such tags to attach
// signatures and other artifacts to an image. The rule is implemented in fsm.SubjectOfTag, because the state machine
// needs it too.
func IsAttachmentTag(tag fsm.Tag) bool {
	_, ok := fsm.SubjectOfTag(tag)
	return ok
}

// TagRole says what an attachment tag points at.
type TagRole string

// These are the roles of cosign's three tags, and of the OCI fallback tag, which points at an index of referrers.
const (
	RoleSignature   TagRole = "signature"
	RoleAttestation TagRole = "attestation"
	RoleSBOM        TagRole = "sbom"
	RoleReferrers   TagRole = "referrers"
)

var rolesBySuffix = map[string]TagRole{
	".sig":  RoleSignature,
	".att":  RoleAttestation,
	".sbom": RoleSBOM,
	"":      RoleReferrers,
}

// TaggedAttachment is a manifest that is attached to an image through a tag such as sha256-….sig.
type TaggedAttachment struct {
	Role   TagRole
	Digest digest.Digest
}

// TaggedAttachments returns the manifests that are attached to the image d through tags. The index of referrers comes
// last.
func (r *Reader) TaggedAttachments(repo fsm.Repo, d digest.Digest) []TaggedAttachment {
	var attachments, referrers []TaggedAttachment
	for _, tag := range fsm.AttachedTags(d) {
		target, err := r.state.ResolveTag(repo, tag)
		if err != nil {
			continue
		}

		attachment := TaggedAttachment{Role: rolesBySuffix[path.Ext(string(tag))], Digest: target}
		if attachment.Role == RoleReferrers {
			referrers = append(referrers, attachment)
		} else {
			attachments = append(attachments, attachment)
		}
	}
	return append(attachments, referrers...)
}

// HasSubjectOf reports whether tag is an attachment tag whose image is in the repository.
func (r *Reader) HasSubjectOf(repo fsm.Repo, tag fsm.Tag) bool {
	subject, ok := fsm.SubjectOfTag(tag)
	return ok && r.Has(repo, subject)
}

// Attachment describes an artifact that is attached to an image.
type Attachment struct {
	// Kind is "Signature", "Attestation", "SBOM", "Report" or "Other".
	Kind string
	// Type is the name of a well-known format, such as "SPDX", or else the artifact type.
	Type   string
	Digest digest.Digest
}

// Attachments returns up to 20 referrers of an image, followed by the artifacts under cosign's tags. The second result
// is true if the image may have further referrers.
func (r *Reader) Attachments(repo fsm.Repo, d digest.Digest) (attachments []Attachment, more bool) {
	var tagged []Attachment
	for _, found := range r.TaggedAttachments(repo, d) {
		if found.Role == RoleReferrers {
			// Listing the referrers decodes this whole index, so skip the referrers if the index is large.
			info, err := r.state.StatManifest(repo, found.Digest)
			more = err != nil || info.Size > MaxListed
			continue
		}

		tagged = append(tagged, Attachment{Kind: kindsByRole[found.Role], Type: "cosign", Digest: found.Digest})
	}
	if more {
		return tagged, true
	}

	err := r.state.Referrers(repo, d, fsm.ReferrerQuery{Brief: true}, func(referrer fsm.Descriptor) bool {
		if len(attachments) == maxAttachments {
			more = true
			return false
		}
		attachments = append(attachments, describeReferrer(referrer))
		return true
	})
	return append(attachments, tagged...), more || err != nil
}

var kindsByRole = map[TagRole]string{RoleSignature: "Signature", RoleAttestation: "Attestation", RoleSBOM: "SBOM"}

// Attestations returns the BuildKit attestations that an index lists and that the repository has. At most limit bytes
// of nested indexes are read.
func (r *Reader) Attestations(repo fsm.Repo, index Manifest, limit int64) []Attachment {
	var attestations []Attachment
	for entry := range r.Entries(repo, index, limit) {
		if entry.IsAttestation() && r.Has(repo, entry.Digest) {
			attestations = append(attestations, Attachment{Kind: "Attestation", Type: "BuildKit", Digest: entry.Digest})
		}
	}
	return attestations
}

// PredicateType returns the in-toto predicate type of a referrer that is a Sigstore bundle, or "".
func PredicateType(referrer fsm.Descriptor) string {
	return referrer.Annotations["dev.sigstore.bundle.predicateType"]
}

// IsCosignSignature reports whether a referrer is a cosign 3 signature. Such signatures have the same artifact type as
// attestations, and differ only in their predicate type.
func IsCosignSignature(referrer fsm.Descriptor) bool {
	return strings.HasSuffix(PredicateType(referrer), "/cosign/sign/v1")
}

// knownArtifacts classifies a referrer by a keyword in its artifact type. The first match wins.
var knownArtifacts = []struct{ keyword, kind, format string }{
	{"sarif", "Report", "SARIF"},
	{"spdx", "SBOM", "SPDX"},
	{"cyclonedx", "SBOM", "CycloneDX"},
	{"syft", "SBOM", "Syft"},
	{"sbom", "SBOM", ""},
	{"slsa", "Attestation", "SLSA"},
	{"in-toto", "Attestation", "in-toto"},
	{"dsse", "Attestation", "DSSE"},
	{".att", "Attestation", ""},
	{"sigstore", "Signature", "Sigstore"},
	{"cosign", "Signature", "cosign"},
	{"notary", "Signature", "Notary"},
	{"sig", "Signature", ""},
}

func describeReferrer(referrer fsm.Descriptor) Attachment {
	if IsCosignSignature(referrer) {
		return Attachment{Kind: "Signature", Type: "cosign", Digest: referrer.Digest}
	}

	artifactType := referrer.ArtifactType
	if len(artifactType) > maxTypeLength {
		// The type can be as long as a manifest. Cloning the prefix lets the rest be freed.
		artifactType = strings.Clone(artifactType[:maxTypeLength])
	}
	typeName := cmp.Or(artifactType, referrer.MediaType)

	hints := strings.ToLower(artifactType + " " + referrer.Annotations["dev.sigstore.bundle.content"])
	for _, known := range knownArtifacts {
		if strings.Contains(hints, known.keyword) {
			return Attachment{Kind: known.kind, Type: cmp.Or(known.format, typeName), Digest: referrer.Digest}
		}
	}
	return Attachment{Kind: "Other", Type: typeName, Digest: referrer.Digest}
}
