package client

// DigestRequest identifies a manifest or a blob by a digest that may be abbreviated.
type DigestRequest struct {
	// Repository is the name of the repository to search.
	Repository string `json:"repository"`
	// Digest is at least the first 12 hexadecimal digits of a digest, with or without a prefix such as `sha256:`.
	Digest string `json:"digest"`
}

func (r DigestRequest) repo() string { return r.Repository }

// HostRequest asks whether a host refers to this registry.
type HostRequest struct {
	// Host is a host name or an IP address, with or without a port.
	Host string `json:"host" api:"optional"`
}

var (
	// CompleteDigest expands an abbreviated digest to the full digest. For callers that may push, it also finds deleted
	// and untagged images.
	CompleteDigest = Call[DigestRequest, string]{
		Path: "/digest", Stability: Internal, Right: MayPull, Repo: DigestRequest.repo, Read: true,
	}

	// IsOwnHost reports whether a host is one of the registry's names, or the address of one of its nodes.
	IsOwnHost = Call[HostRequest, bool]{Path: "/host", Stability: Internal, Right: LoggedIn, Read: true}

	// IsOwnPort reports whether the port of a host is that of the registry's public URL, or of one of its nodes.
	IsOwnPort = Call[HostRequest, bool]{Path: "/port", Stability: Internal, Right: LoggedIn, Read: true}
)
