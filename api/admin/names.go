package admin

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
	"pier/internal/oci"
)

// names serves the calls that help the pier command resolve user input: abbreviated digests, and image references that
// begin with the registry's host name.
type names struct {
	state   *fsm.State
	catalog *images.Catalog
	access  *httpguard.Control
}

func (n names) routes() []route {
	return []route{
		callRoute(client.CompleteDigest, latest(n.completeDigest)),
		callRoute(client.IsOwnHost, n.isOwnHost),
	}
}

func (n names) completeDigest(_ context.Context, s *httpguard.Session, in client.DigestRequest) (string, error) {
	d, err := expandDigest(n.catalog, s, oci.Repo(in.Repository), in.Digest)
	return d.String(), err
}

// expandDigest resolves an abbreviated digest. It fails unless exactly one digest in the repository begins with text.
func expandDigest(catalog *images.Catalog, s *httpguard.Session, repo oci.Repo, text string) (digest.Digest, error) {
	short, err := parseShortDigest(text)
	if err != nil {
		return "", err
	}
	return catalog.CompleteDigest(s, repo, short)
}

// resolveImage returns the digest of the manifest that a request names.
func resolveImage(catalog *images.Catalog, s *httpguard.Session, in client.ImageRequest) (digest.Digest, error) {
	repo := oci.Repo(in.Repository)
	if in.Digest == "" {
		return catalog.Lookup(images.Reference{Repo: repo, Tag: oci.Tag(in.Tag)})
	}

	d, err := expandDigest(catalog, s, repo, in.Digest)
	if err != nil {
		return "", err
	}
	return catalog.Lookup(images.Reference{Repo: repo, Digest: d})
}

func parseShortDigest(text string) (fsm.ShortDigest, error) {
	short, err := fsm.ParseShortDigest(text)
	if err != nil {
		err = apierr.New(400, apierr.DigestInvalid, "want a digest, or at least its first 12 digits")
	}
	return short, err
}

// isOwnHost reports whether a host name refers to this registry or to one of its nodes.
func (n names) isOwnHost(_ context.Context, _ *httpguard.Session, in client.HostRequest) (bool, error) {
	nodes, err := n.state.Nodes()
	if err != nil {
		return false, err
	}

	host := httpguard.HostName(in.Host)
	isNode := slices.ContainsFunc(nodes, func(node model.Node) bool {
		return node.Name == host || httpguard.HostName(node.API) == host
	})
	return isNode || n.access.IsOwnName(host), nil
}
