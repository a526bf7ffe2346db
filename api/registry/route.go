package registry

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/apierr"
	"pier/api/request"
	"pier/blobsync"
	"pier/internal/model"
	"pier/internal/oci"
)

// kind identifies the type of resource that a /v2 path refers to. Its value names the route in metrics and logs.
type kind string

const (
	kindRoot      kind = "root"
	kindCatalog   kind = "catalog"
	kindTags      kind = "tags"
	kindReferrers kind = "referrers"
	kindManifest  kind = "manifest"
	kindBlob      kind = "blob"
	kindUploads   kind = "uploads"
	kindUpload    kind = "upload"
)

// route is a parsed /v2 path. Only the fields that apply to its kind are set.
type route struct {
	kind   kind
	repo   oci.Repo
	tag    oci.Tag       // set for a manifest that is addressed by tag
	digest digest.Digest // set for a blob, for referrers, and for a manifest that is addressed by digest
	owner  model.NodeID  // the node that stores the upload, to which the request may have to be relayed
	upload string        // the upload's ID on its owner

	// resolveName sets these fields when it maps the requested name to a local repository.
	requested oci.Repo // the repository name as the client sent it
	ns        string   // the upstream's host, if the client uses Pier as a mirror
}

// isPullByDigest reports whether a request is one of those that a client needs to pull an image by its digest.
func (rt route) isPullByDigest(method string) bool {
	reads := method == http.MethodGet || method == http.MethodHead
	namesContent := rt.digest != "" && rt.kind != kindReferrers
	return reads && (namesContent || rt.kind == kindRoot)
}

// Prefix is the URL path under which the registry API is served.
const Prefix = "/v2"

const (
	// maxPath limits the length of an escaped path, in bytes. Every valid path is shorter.
	maxPath = 2048

	// maxOwner and maxID limit the lengths of the two parts of an upload's name, OWNER.ID.
	maxOwner = 64
	maxID    = 128
)

// parseRoute parses the escaped path of a request. No valid path needs escaping, but some clients escape slashes and
// colons anyway, sometimes twice. Repeated and trailing slashes are ignored.
func parseRoute(escaped string) (route, error) {
	if len(escaped) > maxPath {
		return route{}, fmt.Errorf("%w: the path has %d bytes", oci.ErrNameInvalid, len(escaped))
	}

	rest, hasPrefix := strings.CutPrefix(request.Unescape(escaped), Prefix)
	belowPrefix := hasPrefix && (rest == "" || rest[0] == '/')
	if !belowPrefix {
		return route{}, ErrNoEndpoint
	}

	for strings.Contains(rest, "//") {
		rest = strings.ReplaceAll(rest, "//", "/")
	}
	rest = strings.TrimSuffix(rest, "/")

	switch rest {
	case "":
		return route{kind: kindRoot}, nil
	case "/_catalog":
		return route{kind: kindCatalog}, nil
	default:
		return parseNamed(rest[1:])
	}
}

// ErrNoEndpoint means that no endpoint exists at the request's path. The client gets status 404.
var ErrNoEndpoint error = apierr.New(404, apierr.Unsupported,
	"no such endpoint; /api/v1/openapi.json describes the admin API, and the OCI distribution API is below /v2/")

// parseNamed parses the part of a path after /v2/, which begins with a repository name. It works from the right,
// because repository names can contain slashes.
func parseNamed(path string) (route, error) {
	if name, ok := strings.CutSuffix(path, "/blobs/uploads"); ok {
		return named(kindUploads, name)
	}
	if name, ok := strings.CutSuffix(path, "/tags/list"); ok {
		return named(kindTags, name)
	}

	// All other paths end with an upload's name, a digest or a tag.
	head, ref := cutLast(path)
	if name, ok := strings.CutSuffix(head, "/blobs/uploads"); ok {
		return parseUpload(name, ref)
	}

	name, resource := cutLast(head)
	switch resource {
	case "blobs":
		return parseDigested(kindBlob, name, ref)
	case "referrers":
		return parseDigested(kindReferrers, name, ref)
	case "manifests":
		return parseReference(name, ref)
	}

	if _, err := oci.ParseRepo(path); err != nil {
		return route{}, err
	}
	return route{}, ErrNoEndpoint
}

// cutLast splits s at its last slash. If s has no slash, head is empty.
func cutLast(s string) (head, last string) {
	i := strings.LastIndexByte(s, '/')
	return s[:max(i, 0)], s[i+1:]
}

// named validates a repository name, and returns a route of the given kind for it.
func named(k kind, name string) (route, error) {
	repo, err := oci.ParseRepo(name)
	return route{kind: k, repo: repo}, err
}

// parseDigested returns the route for a path that ends with a digest.
func parseDigested(k kind, name, ref string) (route, error) {
	rt, err := named(k, name)
	if err != nil {
		return rt, err
	}

	rt.digest, err = oci.ParseDigest(ref)
	return rt, err
}

// parseReference returns the route for a manifest. ref is a digest if it contains a colon, and a tag otherwise.
func parseReference(name, ref string) (route, error) {
	if strings.Contains(ref, ":") {
		return parseDigested(kindManifest, name, ref)
	}

	rt, err := named(kindManifest, name)
	if err != nil {
		return rt, err
	}

	rt.tag, err = oci.ParseTag(ref)
	return rt, err
}

// parseUpload returns the route for an upload, whose name has the form OWNER.ID. A malformed name is reported as an
// unknown upload, because all that the client can do in either case is to start again.
func parseUpload(name, ref string) (route, error) {
	rt, err := named(kindUpload, name)
	if err != nil {
		return route{}, err
	}

	owner, id, ok := strings.Cut(ref, ".")
	if !ok || !request.IsToken(owner, maxOwner) || !request.IsToken(id, maxID) {
		return rt, blobsync.ErrUploadUnknown
	}

	rt.owner = model.NodeID(owner)
	rt.upload = id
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
