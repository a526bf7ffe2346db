package client

// DigestRequest names a manifest or a blob of a repository by a digest that may be short: at least 12 digits, with or
// without the algorithm.
type DigestRequest struct {
	Repository string `json:"repository"`
	Digest     string `json:"digest"`
}

func (r DigestRequest) repo() string { return r.Repository }

// HostRequest has a host name or an IP address, with or without a port.
type HostRequest struct {
	Host string `json:"host"`
}

var (
	// CompleteDigest returns the whole digest. For callers that may push, it also finds deleted and untagged images.
	CompleteDigest = Call[DigestRequest, string]{Path: "/digest", Right: MayPull, Repo: DigestRequest.repo, Read: true}
	// IsOwnHost reports whether a host is one of the registry's names, or the address of one of its nodes.
	IsOwnHost = Call[HostRequest, bool]{Path: "/host", Right: LoggedIn, Read: true}
)
