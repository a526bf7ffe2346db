package inspect

import (
	"cmp"
	"path"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/oci"
)

// maxTypeLength is the length of the longest valid media type (RFC 6838).
const maxTypeLength = 255

// IsAttachmentTag reports whether clients use a tag to attach a signature or another artifact to an image; see
// fsm.SubjectOfTag.
func IsAttachmentTag(tag oci.Tag) bool {
	_, ok := fsm.SubjectOfTag(tag)
	return ok
}

// IsDigestTag reports whether a tag is named after a digest, with any suffix; see fsm.DigestInTag.
func IsDigestTag(tag oci.Tag) bool {
	_, ok := fsm.DigestInTag(tag)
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

// HasSubjectOf reports whether tag is an attachment tag whose image is in the repository.
func (r *Reader) HasSubjectOf(repo oci.Repo, tag oci.Tag) bool {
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

	// Subject is the manifest that the artifact is attached to.
	Subject digest.Digest
	// Borrowed reports that the subject is one of the image's builds, which are the indexes that list it.
	Borrowed bool
	// Withheld reports that the subject is an untagged index, although the image is tagged. Such an attachment counts,
	// but its digest must not be shown, because it would reveal the digest of a replaced index to everyone who may pull.
	Withheld bool
	// Partial reports that the subject is a part of the image. Platform names that part if it is a platform.
	Partial  bool
	Platform string

	// Role is set for an artifact under one of cosign's tags.
	Role TagRole
	// Declared holds the predicate type and the artifact type of a referrer, in lower case and separated by a space.
	Declared string

	members []digest.Digest // the platforms that a partial attachment describes
}

// ShownDigest returns the attachment's digest, or "" if it is withheld.
func (a Attachment) ShownDigest() digest.Digest {
	if a.Withheld {
		return ""
	}
	return a.Digest
}

var kindsByRole = map[TagRole]string{RoleSignature: "Signature", RoleAttestation: "Attestation", RoleSBOM: "SBOM"}

// knownArtifacts classifies a referrer by a keyword in its artifact type. The first match wins.
var knownArtifacts = []struct{ keyword, kind, format string }{
	{"sarif", "Report", "SARIF"},
	{"openvex", "Report", "OpenVEX"},
	{"grype", "Report", "Grype"},
	{"trivy", "Report", "Trivy"},
	{"spdx", "SBOM", "SPDX"},
	{"cyclonedx", "SBOM", "CycloneDX"},
	{"syft", "SBOM", "Syft"},
	{"sbom", "SBOM", ""},
	{"vuln", "Report", ""},
	{"slsa", "Attestation", "SLSA"},
	{"in-toto", "Attestation", "in-toto"},
	{"dsse", "Attestation", "DSSE"},
	{".att", "Attestation", ""},
	{"sigstore", "Signature", "Sigstore"},
	{"cosign", "Signature", "cosign"},
	{"notary", "Signature", "Notary"},
	{"sig", "Signature", ""},
}

// DescribeTagged describes the manifest d as the attachment that a tag such as sha256-….att makes of it.
func DescribeTagged(tag oci.Tag, d digest.Digest) Attachment {
	role := rolesBySuffix[path.Ext(string(tag))]
	attachment := Attachment{Kind: kindsByRole[role], Type: "cosign", Digest: d, Role: role}
	attachment.Subject, _ = fsm.SubjectOfTag(tag)
	return attachment
}

// DescribeReferrer describes a referrer as an attachment, apart from its subject.
func DescribeReferrer(referrer oci.Descriptor) Attachment {
	artifactType := shortType(referrer.ArtifactType)
	predicateType := shortType(referrer.Annotations["dev.sigstore.bundle.predicateType"])

	// The signatures of cosign 3 differ from its attestations only in their predicate type.
	if strings.HasSuffix(predicateType, "/cosign/sign/v1") {
		return Attachment{Kind: "Signature", Type: "cosign", Digest: referrer.Digest}
	}

	attachment := Attachment{
		Kind:     "Other",
		Type:     cmp.Or(artifactType, referrer.MediaType),
		Digest:   referrer.Digest,
		Declared: strings.ToLower(predicateType + " " + artifactType),
	}

	hints := attachment.Declared + " " + referrer.Annotations["dev.sigstore.bundle.content"]
	if predicateType != "" {
		hints += " dsse" // Any other predicate makes the bundle an attestation.
	}

	for _, known := range knownArtifacts {
		if strings.Contains(hints, known.keyword) {
			attachment.Kind = known.kind
			attachment.Type = cmp.Or(known.format, attachment.Type)
			break
		}
	}

	// The same format can hold an SBOM or a report, so the scanner's word counts.
	switch referrer.Annotations[model.AnnotationScanRole] {
	case model.ScanReport:
		attachment.Kind = "Report"
	case model.ScanSBOM:
		attachment.Kind = "SBOM"
	}
	return attachment
}

// shortType truncates a type, which can be as long as a manifest. Cloning the prefix lets the rest be freed.
func shortType(name string) string {
	if len(name) > maxTypeLength {
		return strings.Clone(name[:maxTypeLength])
	}
	return name
}
