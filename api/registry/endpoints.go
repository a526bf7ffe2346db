package registry

import (
	"net/http"

	"pier/api/httpauth"
	"pier/internal/oci"
)

// endpoint pairs the handler for one HTTP method of a route with the permission that callers need.
type endpoint struct {
	needs httpauth.Need
	serve handler
}

// handler serves an authorized request. rt is the parsed path, and s is the caller's session. To fail, a handler
// returns an error and leaves it to the middleware to write the error response.
type handler func(w http.ResponseWriter, r *http.Request, rt route, s *httpauth.Session) error

// endpoints returns the routing table, which is indexed by the kind of route and then by the HTTP method.
func (h *base) endpoints() map[kind]map[string]endpoint {
	repos := h.pages("application/json", maxPage, h.getCatalog)
	tags := h.pages("application/json", maxPage, h.getTags)
	referrers := h.pages(oci.TypeOCIIndex, maxReferrers, h.getReferrers)

	blob := &blobs{h}
	manifest := &manifests{h}
	upload := &uploads{h}

	return map[kind]map[string]endpoint{
		kindRoot:      {"GET": {httpauth.Login, getRoot}, "HEAD": {httpauth.Login, getRoot}},
		kindCatalog:   {"GET": {httpauth.Catalog, repos}, "HEAD": {httpauth.Catalog, repos}},
		kindTags:      {"GET": {httpauth.Pull, tags}, "HEAD": {httpauth.Pull, tags}},
		kindReferrers: {"GET": {httpauth.Pull, referrers}, "HEAD": {httpauth.Pull, referrers}},
		kindManifest: {
			"GET":    {httpauth.Pull, manifest.get},
			"HEAD":   {httpauth.Pull, manifest.get},
			"PUT":    {httpauth.PushOrScan, manifest.put},
			"DELETE": {httpauth.Delete, manifest.delete},
		},
		kindBlob: {
			"GET":    {httpauth.Pull, blob.get},
			"HEAD":   {httpauth.Pull, blob.get},
			"DELETE": {httpauth.Delete, blob.delete},
		},
		kindUploads: {
			"POST": {httpauth.PushOrScan, upload.post},
		},
		kindUpload: {
			"GET":    {httpauth.PushOrScan, upload.withUpload(upload.get)},
			"PATCH":  {httpauth.PushOrScan, upload.withUpload(upload.patch)},
			"PUT":    {httpauth.PushOrScan, upload.withUpload(upload.put)},
			"DELETE": {httpauth.PushOrScan, upload.withUpload(deleteUpload)},
		},
	}
}
