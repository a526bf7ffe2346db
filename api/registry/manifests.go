package registry

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
)

const (
	// maxTags is how many tags one push by digest may set.
	maxTags = images.MaxTags
	// maxReferenceMemory is the memory for the parsed references of the largest manifests, in bytes.
	maxReferenceMemory = fsm.MaxManifest
	// manifestTimeout bounds the time to receive a manifest, since memory is reserved for it meanwhile.
	manifestTimeout = time.Minute
)

// manifests answers requests for manifests.
type manifests struct{ *base }

func (rt route) reference() images.Reference {
	return images.Reference{Repo: rt.repo, Tag: rt.tag, Digest: rt.digest}
}

// get sends a manifest with the bytes that were pushed, or for a HEAD only its headers.
func (g *manifests) get(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
	found, err := g.resolve(w, r, rt, s)
	if err != nil {
		return err
	}
	if found.Stale != nil {
		warnStale(w, found.Stale)
	}
	if found.Unsigned != nil {
		s.Request.Warn("only callers that may push can pull this: " + found.Unsigned.Error())
	}
	h := w.Header()
	h.Set("Content-Security-Policy", "sandbox") // its media type may be HTML
	if done, err := describeContent(w, r, rt, s, found.MediaType, found.Digest); done || err != nil {
		return err
	}
	if r.Method == http.MethodHead {
		h.Set("Content-Length", strconv.FormatInt(found.Size, 10))
		w.WriteHeader(http.StatusOK)
		return nil
	}
	memory, err := g.reserveMemory(r.Context(), s, found.Size)
	if err != nil {
		return err
	}
	defer memory.Release()
	body, err := g.images.Manifests.Read(r.Context(), s.Who(), rt.repo, found.Digest)
	if err != nil {
		return err
	}
	h.Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(http.StatusOK)
	_, err = w.Write(body)
	return err
}

// ManifestFetcher returns a function for images.Config.FetchManifest. ServePeer answers it on the other node.
func ManifestFetcher(self access.Node) func(context.Context, model.NodeID, fsm.Repo, digest.Digest) ([]byte, error) {
	return func(ctx context.Context, from model.NodeID, repo fsm.Repo, d digest.Digest) ([]byte, error) {
		return self.Get(ctx, from, "/relay"+route{kind: kindManifest, repo: repo, digest: d}.path(), fsm.MaxManifest)
	}
}

// put stores a manifest.
func (g *manifests) put(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
	if err := g.images.Manifests.CheckMajority(s.Who()); err != nil {
		return err
	}
	size := int64(fsm.MaxManifest)
	if r.ContentLength > size {
		return fsm.ErrManifestTooBig
	}
	if r.ContentLength >= 0 {
		size = r.ContentLength
	}
	// While a push waits for copies, the manifest's parsed references take many times its size.
	needed := func(size int64) int64 { return size + min(32*size, maxReferenceMemory) }
	memory, err := g.reserveMemory(r.Context(), s, needed(size))
	if err != nil {
		return err
	}
	defer memory.Release()
	s.Request.LimitBody(manifestTimeout)
	push, err := readPush(r, rt, s)
	if err != nil {
		return err
	}
	memory.Shrink(needed(int64(len(push.Body))))
	answer, err := g.images.Manifests.Put(r.Context(), s.Who(), rt.reference(), push)
	if err != nil {
		return err
	}
	h := w.Header()
	h.Set("ETag", etag(answer.Digest))
	if answer.Subject != "" {
		h.Set(headerSubject, answer.Subject.String())
	}
	for _, t := range push.Tags {
		h.Add("OCI-Tag", string(t))
	}
	return created(w, route{kind: kindManifest, repo: rt.repo, digest: answer.Digest})
}

// readPush reads the manifest of a request, with its tags and conditions.
func readPush(r *http.Request, rt route, s *access.Session) (push images.Push, err error) {
	if rt.tag == "" {
		if push.Tags, err = tagParameters(r.URL.Query()); err != nil {
			return push, err
		}
		s.Request.Object.Reference = strings.Join(r.URL.Query()["tag"], " ") // for the audit log
	}
	if match, none := r.Header.Get("If-Match"), r.Header.Get("If-None-Match"); match != "" || none != "" {
		push.If = func(current digest.Digest) bool {
			if current == "" {
				return match == ""
			}
			return (match == "" || matchesETag(match, current)) && !matchesETag(none, current)
		}
	}
	if pushed := r.Header.Get(model.HeaderPushed); pushed != "" {
		if push.Pushed, err = time.Parse(time.RFC3339, pushed); err != nil {
			return push, apierr.New(400, apierr.ManifestInvalid, "invalid %s: want a time such as 2026-12-18T09:30:00Z",
				model.HeaderPushed)
		}
	}
	mediaType, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";")
	push.MediaType = strings.TrimSpace(mediaType)
	push.Body, err = readManifestBody(r)
	return push, err
}

// readManifestBody reads a body of at most the size of a manifest.
func readManifestBody(r *http.Request) ([]byte, error) {
	if r.ContentLength >= 0 {
		body := make([]byte, r.ContentLength)
		if _, err := io.ReadFull(r.Body, body); err != nil && r.ContentLength > 0 {
			return nil, &apierr.BodyError{Err: err}
		}
		return body, nil
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, fsm.MaxManifest+1))
	if err == nil && len(body) > fsm.MaxManifest {
		err = fsm.ErrManifestTooBig
	}
	return body, err
}

func tagParameters(query url.Values) ([]fsm.Tag, error) {
	var out []fsm.Tag
	for _, s := range query["tag"] {
		t, err := fsm.ParseTag(s)
		if err != nil {
			return nil, err
		}
		out = append(out, t)
	}
	if len(out) > maxTags {
		return nil, apierr.New(414, apierr.TagInvalid, "at most %d tags can be set at once", maxTags)
	}
	return out, nil
}

// delete moves a tag, or a manifest with all its tags, to the trash.
func (g *manifests) delete(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
	if err := g.images.Manifests.Delete(r.Context(), s.Who(), rt.reference()); err != nil {
		return err
	}
	return accepted(w)
}
