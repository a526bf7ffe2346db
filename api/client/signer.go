package client

// Signer is a name for public keys. A signature of any of its keys counts, so that keys can be replaced.
type Signer struct {
	Name string `json:"name"`
	// Keys has 1 to 10 public keys for ECDSA P-256, in PEM format.
	Keys []string `json:"keys"`
	// Fingerprints has the SHA-256 of each key, and Policies the patterns of the policies that name the signer. Both are
	// only in answers.
	Fingerprints []string `json:"fingerprints,omitempty"`
	Policies     []string `json:"policies,omitempty"`
}

func (s Signer) target() string { return s.Name }

// ImageRequest names an image by Digest, which may be short, or else by Tag.
type ImageRequest struct {
	Repository string `json:"repository"`
	Tag        string `json:"tag,omitempty"`
	Digest     string `json:"digest,omitempty"`
}

func (r ImageRequest) repo() string { return r.Repository }

// Verification says which signers have signed an image, or an index that lists it.
type Verification struct {
	Digest  string   `json:"digest"`
	Signers []string `json:"signers"`
	// UnknownKey says that the image has a signature that no signer has made.
	UnknownKey bool `json:"unknown_key,omitempty"`
	// Missing has the signers that have not signed, although the policy with the pattern Policy demands it.
	Missing []string `json:"missing,omitempty"`
	Policy  string   `json:"policy,omitempty"`
}

// UnsignedTag is a tag that callers without the right to push can't pull.
type UnsignedTag struct {
	Repository string `json:"repository"`
	Tag        string `json:"tag"`
	Verification
}

var (
	// ListSigners lists the signers by name.
	ListSigners = Call[None, []Signer]{Path: "/signers", Right: AdminUnlessOpen, Read: true}
	// AddSigner adds a signer.
	AddSigner = Call[Signer, Signer]{Path: "/signer/add", Target: Signer.target}
	// SetSigner replaces all keys of a signer.
	SetSigner = Call[Signer, Signer]{Path: "/signer/set", Target: Signer.target}
	// RemoveSigner removes a signer that no policy names.
	RemoveSigner = Call[NameRequest, None]{Path: "/signer/remove", Target: NameRequest.target}
	// Verify checks the signatures of an image with the keys of all signers.
	Verify = Call[ImageRequest, Verification]{Path: "/verify", Right: MayPull, Repo: ImageRequest.repo, Read: true}
)
