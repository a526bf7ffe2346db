package registry

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/images"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/oci"
)

const (
	// maxTags is how many tags one push by digest may set.
	maxTags = images.MaxTags
	// maxReferenceMemory is the most memory, in bytes, that a push reserves for the parsed references of a manifest.
	maxReferenceMemory = oci.MaxManifest
	// manifestTimeout is how long a client may take to send a manifest. The limit is needed because memory stays reserved
	// for the manifest in the meantime.
	manifestTimeout = time.Minute
)

// manifests holds the handlers for /v2/NAME/manifests/REFERENCE.
type manifests struct{ *base }

func (rt route) reference() images.Reference {
	return images.Reference{Repo: rt.repo, Tag: rt.tag, Digest: rt.digest}
}

// get sends a manifest exactly as it was pushed. For a HEAD request, it sends only the headers.
func (h *manifests) get(w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session) error {
	found, err := h.resolve(w, r, rt, s)
	if err != nil {
		return err
	}

	if found.Stale != nil {
		warnStale(w, found.Stale)
	}
	if found.Unsigned != nil && !s.Who().Scans(rt.repo) {
		s.Request.Warn("container runtimes and accounts that may only pull don't get this image: " + found.Unsigned.Error())
	}

	if err := h.confirm(w, r, rt, s, found); err != nil {
		return err
	}

	// Whoever pushes a manifest chooses its media type, so a browser might render it as HTML.
	header := w.Header()
	header.Set("Content-Security-Policy", "sandbox")

	notModified, err := describeContent(w, r, rt, s, found.MediaType, found.Digest)
	if notModified || err != nil {
		return err
	}

	if r.Method == http.MethodHead {
		header.Set("Content-Length", strconv.FormatInt(found.Size, 10))
		w.WriteHeader(http.StatusOK)
		return nil
	}

	memory, err := h.reserveMemory(r.Context(), s, found.Size)
	if err != nil {
		return err
	}
	defer memory.Release()

	body, err := h.images.Manifests.Read(r.Context(), s.Who(), rt.repo, found.Digest)
	if err != nil {
		return err
	}

	header.Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(http.StatusOK)
	_, err = w.Write(body)
	return err
}

// ManifestFetcher returns a function for images.Config.FetchManifest, which downloads a manifest from another node in
// order to repair a damaged one. The function fails if that node is unreachable or can't supply the manifest. The other
// node serves the request with ServeIntactManifest.
func ManifestFetcher(self httpguard.Node) func(context.Context, model.NodeID, digest.Digest) ([]byte, error) {
	peers := self.RPC()
	peers.Limit = oci.MaxManifest

	return func(ctx context.Context, from model.NodeID, d digest.Digest) ([]byte, error) {
		var body []byte
		err := peers.Call(ctx, from, "/manifests/"+d.String(), nil, &body)
		return body, err
	}
}

// ServeIntactManifest sends the body of a manifest to another node, whose own copy is damaged.
func (h *Registry) ServeIntactManifest(w http.ResponseWriter, r *http.Request) {
	body, err := h.state.IntactManifest(digest.Digest(r.PathValue("digest")))
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}

	_, _ = w.Write(body)
}

// put stores a manifest and sets its tags. This is the last request of a push.
func (h *manifests) put(w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session) error {
	size := r.ContentLength
	if size > oci.MaxManifest {
		return oci.ErrManifestTooBig
	}
	if size < 0 {
		// The client hasn't declared a length, so assume the maximum until the body has been read.
		size = oci.MaxManifest
	}

	memory, err := h.reserveMemory(r.Context(), s, pushMemory(size))
	if err != nil {
		return err
	}
	defer memory.Release()

	s.Request.LimitBody(manifestTimeout)
	push, err := readPush(r, rt, s)
	if err != nil {
		return err
	}
	memory.Shrink(pushMemory(int64(len(push.Body))))

	previous := h.commonTarget(rt.reference(), push.Tags)

	err = h.store(w, r, rt, s, push)
	if disk.IsRefused(err) || errors.Is(err, images.ErrBehind) {
		err = h.relayManifest(w, r, rt, s, push.Body, err)
	}
	if err != nil {
		// The same tag can name many images in turn, and one image can have many tags.
		s.Request.Attempt.Subject.Reference = digest.FromBytes(push.Body).String()
	}

	s.Request.Object.Repeated = previous != "" && w.Header().Get(headerDigest) == previous.String()
	return err
}

// store handles the push of a manifest on this node.
func (h *manifests) store(
	w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session, push images.Push,
) error {
	push.Copy = r.Header.Get(model.HeaderCopy) == "true"
	push.Sparse = r.Header.Get(model.HeaderSparse) == "true"

	wantsKeep := r.Header.Get(model.HeaderKeep) == "true"
	cause := r.Header.Get(model.HeaderCause)
	if wantsKeep || cause != "" {
		mayKeep, err := h.images.Manifests.MayKeep(r.Context(), s.Who(), rt.repo)
		if err != nil {
			return err
		}

		push.Keep = mayKeep && wantsKeep
		if mayKeep && cause != "" {
			push.Origin = model.Origin{Cause: cause, FormerTag: r.Header.Get(model.HeaderFormerTag)}
		}
	}

	result, err := h.images.Manifests.Put(r.Context(), s.Who(), rt.reference(), push)
	if err != nil {
		return err
	}

	header := w.Header()
	header.Set("ETag", etag(result.Digest))
	if push.Keep {
		header.Set(model.HeaderKeep, "true")
	}
	if push.Origin.Cause != "" {
		header.Set(model.HeaderCause, push.Origin.Cause)
	}
	if result.Subject != "" {
		header.Set(headerSubject, result.Subject.String())
	}
	for _, tag := range push.Tags {
		header.Add("OCI-Tag", string(tag))
	}

	return created(w, route{kind: kindManifest, repo: rt.repo, digest: result.Digest})
}

// commonTarget returns the manifest that ref and all the tags name in this node's state, or "" if there is none.
func (h *manifests) commonTarget(ref images.Reference, tags []oci.Tag) digest.Digest {
	target, _ := h.images.Catalog.Lookup(ref)

	for _, tag := range tags {
		if d, _ := h.state.ResolveTag(ref.Repo, tag); d != target {
			return ""
		}
	}

	return target
}

// pushMemory estimates how many bytes of memory the push of a manifest of the given size needs. The parsed references
// can take many times the manifest's size, and stay in memory while the push waits for its blobs to be replicated.
func pushMemory(size int64) int64 {
	return size + min(32*size, maxReferenceMemory)
}

// readPush reads a manifest from the request body, and collects the tags and preconditions that come with it.
func readPush(r *http.Request, rt route, s *httpguard.Session) (images.Push, error) {
	mediaType, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";")
	push := images.Push{MediaType: strings.TrimSpace(mediaType), If: precondition(r.Header)}

	var err error
	if rt.tag == "" {
		query := r.URL.Query()
		push.Tags, err = tagParameters(query)
		if err != nil {
			return images.Push{}, err
		}

		// The path has no tag, so the audit log records the tags from the query.
		s.Request.Object.Reference = strings.Join(query["tag"], " ")
	}

	if pushed := r.Header.Get(model.HeaderPushed); pushed != "" {
		push.Pushed, err = time.Parse(time.RFC3339, pushed)
		if err != nil {
			return images.Push{}, apierr.New(400, apierr.ManifestInvalid,
				"invalid %s: want a time such as 2026-12-18T09:30:00Z", model.HeaderPushed)
		}
		push.Restored = r.Header.Get(model.HeaderRestored) == "true"
	}

	push.Body, err = readManifestBody(r)
	return push, err
}

// precondition turns the If-Match and If-None-Match headers of a push into a test of the tag's current digest, which is
// empty if the tag doesn't exist. It returns nil if the push is unconditional.
func precondition(header http.Header) func(current digest.Digest) bool {
	ifMatch := header.Get("If-Match")
	ifNoneMatch := header.Get("If-None-Match")
	if ifMatch == "" && ifNoneMatch == "" {
		return nil
	}

	return func(current digest.Digest) bool {
		if current == "" {
			return ifMatch == ""
		}

		expected := ifMatch == "" || matchesETag(ifMatch, current)
		return expected && !matchesETag(ifNoneMatch, current)
	}
}

// readManifestBody reads the whole request body. The caller must have checked the Content-Length. A body of unknown
// length fails with oci.ErrManifestTooBig once it exceeds the limit for manifests.
func readManifestBody(r *http.Request) ([]byte, error) {
	if r.ContentLength >= 0 {
		body := make([]byte, r.ContentLength)
		if _, err := io.ReadFull(r.Body, body); err != nil {
			return nil, &apierr.BodyError{Err: err}
		}
		return body, nil
	}

	body, err := io.ReadAll(io.LimitReader(r.Body, oci.MaxManifest+1))
	if err != nil {
		return nil, err
	}
	if len(body) > oci.MaxManifest {
		return nil, oci.ErrManifestTooBig
	}

	return body, nil
}

// tagParameters parses the "tag" query parameters, which let a push by digest set several tags at once.
func tagParameters(query url.Values) ([]oci.Tag, error) {
	var tags []oci.Tag
	for _, text := range query["tag"] {
		tag, err := oci.ParseTag(text)
		if err != nil {
			return nil, err
		}
		tags = append(tags, tag)
	}

	if len(tags) > maxTags {
		return nil, apierr.New(414, apierr.TagInvalid, "at most %d tags can be set at once", maxTags)
	}

	return tags, nil
}

// delete moves a tag, or a manifest with all its tags, to the trash.
func (h *manifests) delete(w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session) error {
	if err := h.images.Manifests.Delete(r.Context(), s.Who(), rt.reference()); err != nil {
		return err
	}
	return accepted(w)
}
