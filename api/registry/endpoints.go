package registry

import (
	"net/http"

	"pier/api/access"
	"pier/internal/oci"
)

// endpoint pairs the handler for one HTTP method of a route with the permission that callers need.
type endpoint struct {
	needs access.Need
	serve handler
}

// handler serves an authorized request. rt is the parsed path, and s is the caller's session. To fail, a handler
// returns an error and leaves it to the middleware to write the error response.
type handler func(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error

// endpoints returns the routing table, which is indexed by the kind of route and then by the HTTP method.
func (h *base) endpoints() map[kind]map[string]endpoint {
	repos := h.pages("application/json", maxPage, h.getCatalog)
	tags := h.pages("application/json", maxPage, h.getTags)
	referrers := h.pages(oci.TypeOCIIndex, maxReferrers, h.getReferrers)

	blob := &blobs{h}
	manifest := &manifests{h}
	upload := &uploads{h}

	return map[kind]map[string]endpoint{
		kindRoot:      {"GET": {access.Login, getRoot}, "HEAD": {access.Login, getRoot}},
		kindCatalog:   {"GET": {access.Catalog, repos}, "HEAD": {access.Catalog, repos}},
		kindTags:      {"GET": {access.Pull, tags}, "HEAD": {access.Pull, tags}},
		kindReferrers: {"GET": {access.Pull, referrers}, "HEAD": {access.Pull, referrers}},
		kindManifest: {
			"GET":    {access.Pull, manifest.get},
			"HEAD":   {access.Pull, manifest.get},
			"PUT":    {access.PushOrScan, manifest.put},
			"DELETE": {access.Delete, manifest.delete},
		},
		kindBlob: {
			"GET":    {access.Pull, blob.get},
			"HEAD":   {access.Pull, blob.get},
			"DELETE": {access.Delete, blob.delete},
		},
		kindUploads: {
			"POST": {access.PushOrScan, upload.post},
		},
		kindUpload: {
			"GET":    {access.PushOrScan, upload.withUpload(upload.get)},
			"PATCH":  {access.PushOrScan, upload.withUpload(upload.patch)},
			"PUT":    {access.PushOrScan, upload.withUpload(upload.put)},
			"DELETE": {access.PushOrScan, upload.withUpload(deleteUpload)},
		},
	}
}
