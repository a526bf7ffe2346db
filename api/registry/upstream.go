package registry

import (
	"context"
	"net/http"
	"strings"

	"pier/api/access"
	"pier/api/apierr"
	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
)

// These functions do what package images does for ordinary repositories, and ask the upstream of a copy.

func (g *base) resolve(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) (images.Resolved, error) {
	c := g.mirror.Repository(rt.repo)
	if c == nil {
		return g.images.Manifests.Resolve(r.Context(), s.Who(), rt.reference())
	}
	found, err := c.Resolve(r.Context(), s.Who(), rt.reference(), r.Method == http.MethodGet)
	if err == nil && found.Warning != "" {
		warnUnconfirmed(w, found.Warning)
	}
	return found.Resolved, err
}

// warnUnconfirmed marks an answer that the upstream has not confirmed.
func warnUnconfirmed(w http.ResponseWriter, reason string) {
	reason = strings.NewReplacer(`"`, "'", `\`, "/").Replace(apierr.OneLine(reason))
	w.Header().Set("Warning", `299 - "answered from the copy here: `+reason+`"`)
}

// blobOpener opens a blob. The caller calls stored before it sends the last byte, unless stored is nil.
type blobOpener func(ctx context.Context, b model.Blob, ranges bool) (r *blobsync.Reader, stored func(), err error)

// findBlob returns a blob and the way to open it. A HEAD asks whether the client can rely on the blob.
func (g *base) findBlob(r *http.Request, rt route, s *access.Session) (model.Blob, blobOpener, error) {
	if c := g.mirror.Repository(rt.repo); c != nil {
		b, err := c.Stat(r.Context(), s.Who(), rt.digest)
		return b, c.Open, err
	}
	find := g.images.Blobs.Stat
	if r.Method == http.MethodHead {
		find = g.images.Blobs.Confirm
	}
	b, err := find(r.Context(), s.Who(), rt.repo, rt.digest)
	return b, func(ctx context.Context, b model.Blob, ranges bool) (*blobsync.Reader, func(), error) {
		r, err := g.images.Blobs.Open(ctx, b, ranges)
		return r, nil, err
	}, err
}

// remoteList is what the upstream of a copy adds to a listing.
type remoteList struct {
	tags      []fsm.Tag
	referrers []fsm.Descriptor
	known     bool  // the upstream has the repository
	err       error // why the upstream's part is missing
}

// listRemote asks the upstream of a copy for its part of a listing. Without a majority, it lists only what is here.
func (g *base) listRemote(r *http.Request, rt route, s *access.Session) (list remoteList) {
	if rt.repo == "" { // the catalog shows only what is here
		return list
	}
	c := g.mirror.Repository(rt.repo)
	switch {
	case c == nil || s.Stale != nil:
		return list
	case rt.kind == kindTags:
		list.tags, list.err = c.Tags(r.Context())
	case rt.kind == kindReferrers:
		list.referrers, list.err = c.Referrers(r.Context(), rt.digest)
	}
	if list.known = list.err == nil; images.IsUnknown(list.err) {
		list.err = nil
	}
	return list
}
