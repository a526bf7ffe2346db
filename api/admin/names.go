package admin

import (
	"context"
	"net"
	"slices"
	"strings"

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
		callRoute(client.IsOwnPort, n.isOwnPort),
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
	isOwn, err := ownHosts(n.state, n.access)
	if err != nil {
		return false, err
	}
	return isOwn(in.Host), nil
}

// ownHosts returns a function that reports whether a host refers to this registry or to one of its nodes. That function
// ignores the host's port.
func ownHosts(state *fsm.State, access *httpguard.Control) (func(host string) bool, error) {
	nodes, err := state.Nodes()
	if err != nil {
		return nil, err
	}

	return func(address string) bool {
		host := httpguard.HostName(address)
		isNode := slices.ContainsFunc(nodes, func(node model.Node) bool {
			return node.Name == host || httpguard.HostName(node.API) == host
		})
		return isNode || access.IsOwnName(host)
	}, nil
}

// isOwnPort reports whether the port of a host is that of the public URL or of a node.
func (n names) isOwnPort(_ context.Context, _ *httpguard.Session, in client.HostRequest) (bool, error) {
	nodes, err := n.state.Nodes()
	if err != nil {
		return false, err
	}

	_, port, _ := net.SplitHostPort(in.Host)
	hasPort := func(address string) bool { return strings.HasSuffix(strings.TrimSuffix(address, "/"), ":"+port) }

	isNode := slices.ContainsFunc(nodes, func(node model.Node) bool { return hasPort(node.API) })
	return isNode || hasPort(n.access.PublicURL), nil
}
