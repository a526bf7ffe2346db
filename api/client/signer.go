package client

// Signer is a named set of public keys for verifying image signatures. A signature made with any one of the keys is
// accepted, which allows keys to be rotated.
type Signer struct {
	// Name is the name by which policies refer to the signer. The full name of a namespace's signer is
	// `NAMESPACE/NAME`. Responses always have the full name, and requests may have either.
	Name string `json:"name"`
	// Namespace is the namespace whose owners manage the signer. In an owner's request, it defaults to their namespace.
	Namespace string `json:"namespace,omitempty"`
	// Keys lists 1 to 10 public keys in PEM format: ECDSA P-256, or RSA with 2,048 to 4,096 bits.
	Keys []string `json:"keys"`
	// Fingerprints lists the SHA-256 fingerprint of each key.
	Fingerprints []string `json:"fingerprints,omitempty" api:"output"`
	// Policies lists the patterns of the policies that require this signer.
	Policies []string `json:"policies,omitempty" api:"output"`
}

func (s Signer) target() string { return s.Name }

// ImageRequest identifies an image by digest or by tag.
type ImageRequest struct {
	// Repository is the name of the image's repository.
	Repository string `json:"repository"`
	// Tag is one of the image's tags. It is ignored if `digest` is set.
	Tag string `json:"tag,omitempty"`
	// Digest is the image's full digest, or at least its first 12 hexadecimal digits.
	Digest string `json:"digest,omitempty"`
}

func (r ImageRequest) repo() string { return r.Repository }

// Verification is the result of checking an image's signatures.
type Verification struct {
	// Digest identifies the image that was checked.
	Digest string `json:"digest"`
	// Signers names the signers that have signed the image, or an index that contains it.
	Signers []string `json:"signers"`
	// UnknownKey is true if the image has a signature that matches no signer's keys.
	UnknownKey bool `json:"unknown_key,omitempty"`
	// NotVerified is true if the image's only signatures are those of Notation, which Pier can't verify.
	NotVerified bool `json:"not_verified,omitempty"`
	// Missing names the signers that a policy requires, but that haven't signed the image.
	Missing []string `json:"missing,omitempty"`
	// Policy is the pattern of the policy that requires signatures, if there is one.
	Policy string `json:"policy,omitempty"`
}

// UnsignedTag is a tag whose image lacks a required signature. Only the tools of an account that may push or scan
// can read the image, and no container runtime.
type UnsignedTag struct {
	// Repository is the name of the tag's repository.
	Repository string `json:"repository"`
	// Tag is the name of the tag.
	Tag string `json:"tag"`
	Verification
}

var (
	// ListSigners returns the signers, sorted by name. Owners get their own signers and those of the administrators.
	ListSigners = Call[None, []Signer]{Path: "/signers", Right: MayManageUnlessOpen, Read: true}

	// AddSigner registers a named set of public keys. Policies can then require images to be signed with one of them.
	AddSigner = Call[Signer, Signer]{Path: "/signer/add", Right: MayManage, Target: Signer.target}

	// SetSigner replaces all keys of a signer.
	SetSigner = Call[Signer, Signer]{Path: "/signer/set", Right: MayManage, Target: Signer.target}

	// RemoveSigner removes a signer. It fails if a policy still requires the signer. An owner of several
	// namespaces must give the full name.
	RemoveSigner = Call[NameRequest, None]{
		Path: "/signer/remove", Revokes: true, Right: MayManage, Target: NameRequest.target,
	}

	// Verify checks an image's signatures against the keys of all signers.
	Verify = Call[ImageRequest, Verification]{Path: "/verify", Right: MayPull, Repo: ImageRequest.repo, Read: true}
)
