package registry

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/apierr"
	"pier/api/request"
	"pier/blobsync"
	"pier/fsm"
	"pier/internal/model"
)

// kind is an endpoint of /v2, by its name in metrics and logs.
type kind string

const (
	kindRoot      kind = "root"
	kindCatalog   kind = "catalog"
	kindTags      kind = "tags"
	kindReferrers kind = "referrers"
	kindHistory   kind = "history"
	kindManifest  kind = "manifest"
	kindBlob      kind = "blob"
	kindUploads   kind = "uploads"
	kindUpload    kind = "upload"
)

// route is a parsed path of /v2. Only the fields of its kind are set.
type route struct {
	kind   kind
	repo   fsm.Repo
	tag    fsm.Tag       // kindHistory; kindManifest, unless by digest
	digest digest.Digest // kindBlob, kindReferrers, kindManifest by digest
	owner  model.NodeID  // kindUpload: the node that has the upload
	upload string        // kindUpload: the upload's ID at that node

	// See resolveName.
	requested fsm.Repo // the name in the request
	ns        string   // the registry that the client uses this one as a mirror of
}

// Prefix is the path below which the registry answers.
const Prefix = "/v2"

const (
	maxPath  = 2048 // more than the longest valid path, escaped
	maxOwner = 64
	maxID    = 128
)

// parseRoute parses the escaped path of a request, from the right, since repository names contain slashes. No valid
// path needs escaping, but clients escape slashes and colons, even twice. Repeated and trailing slashes don't count.
func parseRoute(escaped string) (route, error) {
	if len(escaped) > maxPath {
		return route{}, fmt.Errorf("%w: the path has %d bytes", fsm.ErrNameInvalid, len(escaped))
	}
	rest, ok := strings.CutPrefix(request.Unescape(escaped), Prefix)
	if !ok || rest != "" && rest[0] != '/' {
		return route{}, ErrNoEndpoint
	}
	for strings.Contains(rest, "//") {
		rest = strings.ReplaceAll(rest, "//", "/")
	}
	rest = strings.TrimSuffix(rest, "/")
	if rest == "" {
		return route{kind: kindRoot}, nil
	}
	if rest == "/_catalog" {
		return route{kind: kindCatalog}, nil
	}
	return parseNamed(rest[1:])
}

// ErrNoEndpoint refuses an unknown path.
var ErrNoEndpoint error = apierr.New(404, apierr.Unsupported,
	"no such endpoint; the registry's API is below /v2/, as in the OCI distribution spec")

// parseNamed parses what follows /v2/, which begins with a repository.
func parseNamed(path string) (route, error) {
	head, ref := cutLast(path)
	if name, ok := strings.CutSuffix(path, "/blobs/uploads"); ok {
		return named(kindUploads, name)
	}
	if name, ok := strings.CutSuffix(path, "/tags/list"); ok {
		return named(kindTags, name)
	}
	if name, ok := strings.CutSuffix(head, "/blobs/uploads"); ok {
		return parseUpload(name, ref)
	}
	name, word := cutLast(head)
	switch word {
	case "blobs":
		return parseDigested(kindBlob, name, ref)
	case "referrers":
		return parseDigested(kindReferrers, name, ref)
	case "manifests":
		return parseReference(name, ref)
	case "tag-history":
		if name, ok := strings.CutSuffix(name, "/_oci"); ok {
			return parseTagged(kindHistory, name, ref)
		}
	}
	if _, err := fsm.ParseRepo(path); err != nil {
		return route{}, err
	}
	return route{}, ErrNoEndpoint
}

// cutLast splits at the last slash.
func cutLast(s string) (head, last string) {
	i := strings.LastIndexByte(s, '/')
	return s[:max(i, 0)], s[i+1:]
}

func named(k kind, name string) (route, error) {
	repo, err := fsm.ParseRepo(name)
	return route{kind: k, repo: repo}, err
}

func parseDigested(k kind, name, ref string) (route, error) {
	rt, err := named(k, name)
	if err == nil {
		rt.digest, err = fsm.ParseDigest(ref)
	}
	return rt, err
}

func parseTagged(k kind, name, ref string) (route, error) {
	rt, err := named(k, name)
	if err == nil {
		rt.tag, err = fsm.ParseTag(ref)
	}
	return rt, err
}

// parseReference parses a tag or a digest, which has a colon.
func parseReference(name, ref string) (route, error) {
	if strings.Contains(ref, ":") {
		return parseDigested(kindManifest, name, ref)
	}
	return parseTagged(kindManifest, name, ref)
}

// parseUpload parses OWNER.ID. An invalid ID is an unknown upload: the client can only start again.
func parseUpload(name, ref string) (route, error) {
	rt, err := named(kindUpload, name)
	if err != nil {
		return route{}, err
	}
	owner, id, ok := strings.Cut(ref, ".")
	if !ok || !request.IsToken(owner, maxOwner) || !request.IsToken(id, maxID) {
		return rt, blobsync.ErrUploadUnknown
	}
	rt.owner, rt.upload = model.NodeID(owner), id
	return rt, nil
}

// path returns the canonical path of the route.
func (rt route) path() string {
	repo := Prefix + "/" + string(rt.repo)
	switch rt.kind {
	case kindCatalog:
		return Prefix + "/_catalog"
	case kindTags:
		return repo + "/tags/list"
	case kindReferrers:
		return repo + "/referrers/" + rt.digest.String()
	case kindHistory:
		return repo + "/_oci/tag-history/" + string(rt.tag)
	case kindManifest:
		return repo + "/manifests/" + cmp.Or(string(rt.tag), rt.digest.String())
	case kindBlob:
		return repo + "/blobs/" + rt.digest.String()
	case kindUploads:
		return repo + "/blobs/uploads/"
	case kindUpload:
		return repo + "/blobs/uploads/" + string(rt.owner) + "." + rt.upload
	default:
		return Prefix + "/"
	}
}
