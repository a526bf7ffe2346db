package registry

import (
	"context"
	"net/http"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
	"pier/internal/oci"
)

// This file hides the difference between ordinary and mirrored repositories from the handlers. Reads of an ordinary
// repository go to package images. Reads of a mirrored repository go to the pull-through cache in package mirror, which
// may contact the upstream registry. A scan reads every repository like an ordinary one.

// resolve looks up the manifest that the route's tag or digest refers to.
func (h *base) resolve(
	w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session,
) (images.Resolved, error) {
	caller := s.Who()
	caller.Inspecting = r.Header.Get(model.HeaderInspect) != ""

	isPushing := intentOf(r, rt, s.TokenPurpose(rt.repo)) == pushing
	caller.Pushing = isPushing && r.Method == http.MethodHead
	caller.IsRuntime = isRuntime(r) && !isPushing

	mirrored := h.mirrorFor(rt, s)
	if mirrored == nil {
		return h.images.Manifests.Resolve(r.Context(), caller, rt.reference())
	}

	found, err := mirrored.Resolve(r.Context(), caller, rt.reference(), r.Method == http.MethodGet)
	if err != nil {
		return images.Resolved{}, err
	}

	if found.Warning != "" {
		warnUnconfirmed(w, found.Warning)
	}

	return found.Resolved, nil
}

// explainUnknown gives a pull the same error for missing content as for content that an upstream's settings withhold.
// It returns other errors unchanged.
func (h *base) explainUnknown(rt route, err error) error {
	if !images.IsUnknown(err) {
		return err
	}

	unknown := fsm.ErrNameUnknown
	switch rt.kind {
	case kindManifest:
		unknown = fsm.ErrManifestUnknown
	case kindBlob:
		unknown = fsm.ErrBlobUnknown
	}

	if withheld := h.mirror.CheckUnknown(rt.repo, unknown); withheld != nil {
		return withheld
	}
	return err
}

// warnUnconfirmed adds a Warning header to a cached response that the upstream registry hasn't confirmed as current.
func warnUnconfirmed(w http.ResponseWriter, reason string) {
	reason = apierr.Printable(apierr.OneLine(reason))
	w.Header().Set("Warning", `299 - "served from the pull-through cache: `+reason+`"`)
}

// blobOpener opens a blob for reading the wanted bytes.
//
// awaitStored is nil unless the blob comes from an upstream registry. That function waits briefly until the blob is
// cached. The caller must call it before sending the last byte, so that a finished pull can be repeated without the
// upstream. If it fails, the last byte must not be sent.
type blobOpener func(
	ctx context.Context, b model.Blob, want blobsync.Want,
) (r *blobsync.Reader, awaitStored func() error, err error)

// findBlob looks up the route's blob, and returns it together with the function that opens it.
func (h *base) findBlob(r *http.Request, rt route, s *httpguard.Session) (model.Blob, blobOpener, error) {
	mirrored := h.mirrorFor(rt, s)

	// No upstream can replace the lost blob of an attachment that a client has pushed to a mirrored repository.
	checksUpload := mirrored != nil && r.Method == http.MethodHead && h.state.IsUploaded(rt.repo, rt.digest)
	if mirrored != nil && !checksUpload {
		blob, err := mirrored.Stat(r.Context(), s.Who(), rt.digest)
		return blob, mirrored.Open, err
	}

	find := h.images.Blobs.Stat
	if r.Method == http.MethodHead {
		// A pushing client skips the upload after a successful HEAD, so confirm that the blob is really available.
		find = h.images.Blobs.Confirm
	}

	blob, err := find(r.Context(), s.Who(), rt.repo, rt.digest)
	return blob, h.openBlob, err
}

// openBlob is the blobOpener for repositories that aren't mirrored.
func (h *base) openBlob(
	ctx context.Context, blob model.Blob, want blobsync.Want,
) (*blobsync.Reader, func() error, error) {
	reader, err := h.images.Blobs.Open(ctx, blob, want)
	return reader, nil, err
}

// remoteList holds the entries that an upstream registry contributes to a listing of a mirrored repository.
type remoteList struct {
	tags      []oci.Tag
	referrers []oci.Descriptor
	known     bool  // the repository exists at the upstream
	err       error // why the upstream's entries couldn't be fetched
}

// listRemote fetches the tags or referrers of a mirrored repository from its upstream. The result is empty for other
// repositories, and also while this node can't reach a majority of the cluster.
func (h *base) listRemote(r *http.Request, rt route, s *httpguard.Session, p page) remoteList {
	if rt.repo == "" {
		// The request is for the catalog, which lists only the repositories that this cluster stores.
		return remoteList{}
	}

	mirrored := h.mirrorFor(rt, s)
	if mirrored == nil || s.Stale != nil {
		return remoteList{}
	}

	var list remoteList
	switch rt.kind {
	case kindTags:
		list.tags, list.err = mirrored.Tags(r.Context(), p.after != "")
	case kindReferrers:
		list.referrers, list.err = mirrored.Referrers(r.Context(), rt.digest, p.after != "")
	}

	list.known = list.err == nil
	if images.IsUnknown(list.err) {
		list.err = nil
	}

	return list
}
