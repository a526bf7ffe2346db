package registry

import (
	"net/http"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/internal/oci"
)

// endpoint pairs the handler for one HTTP method of a route with the permission that callers need.
type endpoint struct {
	needs httpguard.Need
	serve handler
}

// handler serves an authorized request. rt is the parsed path, and s is the caller's session. To fail, a handler
// returns an error and leaves it to the middleware to write the error response.
type handler func(w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session) error

// Routes returns the method and an example of the path of each endpoint, such as "GET /v2/app/tags/list".
func Routes() []string {
	var routes []string
	for k, methods := range new(base).endpoints() {
		example := route{kind: k, repo: "app", digest: digest.FromString(""), owner: "node", upload: "upload"}
		for method := range methods {
			routes = append(routes, method+" "+example.path())
		}
	}
	return routes
}

// endpoints returns the routing table, which is indexed by the kind of route and then by the HTTP method.
func (h *base) endpoints() map[kind]map[string]endpoint {
	repos := h.pages("application/json", maxPage, h.getCatalog)
	tags := h.pages("application/json", maxPage, h.getTags)
	referrers := h.pages(oci.TypeOCIIndex, maxReferrers, h.getReferrers)

	blob := &blobs{h}
	manifest := &manifests{h}
	upload := &uploads{h}

	return map[kind]map[string]endpoint{
		kindRoot:      {"GET": {httpguard.Login, getRoot}, "HEAD": {httpguard.Login, getRoot}},
		kindCatalog:   {"GET": {httpguard.Catalog, repos}, "HEAD": {httpguard.Catalog, repos}},
		kindTags:      {"GET": {httpguard.Pull, tags}, "HEAD": {httpguard.Pull, tags}},
		kindReferrers: {"GET": {httpguard.Pull, referrers}, "HEAD": {httpguard.Pull, referrers}},
		kindManifest: {
			"GET":    {httpguard.Pull, manifest.get},
			"HEAD":   {httpguard.Pull, manifest.get},
			"PUT":    {httpguard.PushOrScan, manifest.put},
			"DELETE": {httpguard.Delete, manifest.delete},
		},
		kindBlob: {
			"GET":    {httpguard.Pull, blob.get},
			"HEAD":   {httpguard.Pull, blob.get},
			"DELETE": {httpguard.Delete, blob.delete},
		},
		kindUploads: {
			"POST": {httpguard.PushOrScan, upload.post},
		},
		kindUpload: {
			"GET":    {httpguard.PushOrScan, upload.withUpload(upload.get)},
			"PATCH":  {httpguard.PushOrScan, upload.withUpload(upload.patch)},
			"PUT":    {httpguard.PushOrScan, upload.withUpload(upload.put)},
			"DELETE": {httpguard.PushOrScan, upload.withUpload(deleteUpload)},
		},
	}
}
