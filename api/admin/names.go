package admin

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/internal/model"
)

// names lets commands accept the names that people copy: short digests, and images with the registry's host.
type names struct {
	state  *fsm.State
	access *access.Control
}

func (n names) routes() []route {
	return []route{
		answer(client.CompleteDigest, latest(n.completeDigest)),
		answer(client.IsOwnHost, n.isOwnHost),
	}
}

func (n names) completeDigest(_ context.Context, s *access.Session, in client.DigestRequest) (string, error) {
	repo := fsm.Repo(in.Repository)
	d, err := WholeDigest(n.state, repo, in.Digest, s.MayPush(repo))
	return d.String(), err
}

// WholeDigest returns the one digest in a repository that begins with text. If past is set, it also looks at
// deleted and untagged images. It returns fsm.ErrManifestUnknown if there is none.
func WholeDigest(state *fsm.State, repo fsm.Repo, text string, past bool) (digest.Digest, error) {
	short, err := parseShortDigest(text)
	if err != nil {
		return "", err
	}
	found, err := state.CompleteDigest(repo, short, past)
	switch {
	case err != nil:
		return "", err
	case len(found) == 0:
		return "", fsm.ErrManifestUnknown
	case len(found) > 1:
		return "", apierr.New(409, apierr.Conflict, "several digests begin with %s; use the whole digest", text)
	}
	return found[0], nil
}

func parseShortDigest(text string) (fsm.ShortDigest, error) {
	short, err := fsm.ParseShortDigest(text)
	if err != nil {
		err = apierr.New(400, apierr.DigestInvalid, "want a digest, or at least its first 12 digits")
	}
	return short, err
}

func (n names) isOwnHost(_ context.Context, _ *access.Session, in client.HostRequest) (bool, error) {
	host := access.HostName(in.Host)
	nodes, err := n.state.Nodes()
	isNode := func(node model.Node) bool { return node.Name == host || access.HostName(node.API) == host }
	return n.access.IsOwnName(host) || slices.ContainsFunc(nodes, isNode), err
}
