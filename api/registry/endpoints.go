package registry

import (
	"net/http"

	"pier/api/access"
	"pier/fsm"
)

// endpoint answers one method of one kind of route, for callers that have the required rights.
type endpoint struct {
	needs access.Need
	serve handler
}

type handler func(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error

// endpoints returns the methods of each kind of route, with the rights that they require.
func (g *base) endpoints() map[kind]map[string]endpoint {
	blob := &blobs{g}
	repos := g.pages("application/json", maxPage, g.getCatalog)
	tags := g.pages("application/json", maxPage, g.getTags)
	referrers := g.pages(fsm.TypeOCIIndex, maxReferrers, g.getReferrers)
	manifest := &manifests{g}
	upload := &uploads{g}
	return map[kind]map[string]endpoint{
		kindRoot:      {"GET": {access.Login, getRoot}, "HEAD": {access.Login, getRoot}},
		kindCatalog:   {"GET": {access.Catalog, repos}, "HEAD": {access.Catalog, repos}},
		kindTags:      {"GET": {access.Pull, tags}, "HEAD": {access.Pull, tags}},
		kindReferrers: {"GET": {access.Pull, referrers}, "HEAD": {access.Pull, referrers}},
		kindHistory:   {"GET": {access.Push, g.getHistory}, "HEAD": {access.Push, g.getHistory}},
		kindManifest: {
			"GET": {access.Pull, manifest.get}, "HEAD": {access.Pull, manifest.get},
			"PUT": {access.Push, manifest.put}, "DELETE": {access.Delete, manifest.delete},
		},
		kindBlob: {
			"GET": {access.Pull, blob.get}, "HEAD": {access.Pull, blob.get}, "DELETE": {access.Delete, blob.delete},
		},
		kindUploads: {"POST": {access.Push, upload.post}},
		kindUpload: {
			"GET": {access.Push, upload.withUpload(upload.get)}, "PATCH": {access.Push, upload.withUpload(upload.patch)},
			"PUT": {access.Push, upload.withUpload(upload.put)}, "DELETE": {access.Push, upload.withUpload(deleteUpload)},
		},
	}
}
