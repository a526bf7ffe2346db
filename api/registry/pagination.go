package registry

import (
	"net/http"
	"net/url"
	"strconv"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/request"
	"pier/images"
	"pier/internal/oci"
)

const (
	// maxPage is the maximum number of entries on a page. It is large because many clients read only the first page.
	maxPage = 10000
	// maxListing is how many bytes of memory a request reserves for a page while the page's real size is still unknown.
	maxListing = 4 << 20
)

// page describes the part of a listing that a request asks for.
type page struct {
	after  string     // the last entry of the previous page
	n      int        // the page size
	remote remoteList // the upstream's entries, if the repository is mirrored
	// isWithheld is set if the stored referrers must be left out.
	isWithheld bool
}

// parsePage parses the query parameters "n" and "last". limit is both the default and the maximum page size.
func parsePage(query url.Values, limit int) (page, error) {
	p := page{after: query.Get("last"), n: limit}
	if query.Get("n") == "" {
		return p, nil
	}

	n, ok := parseOffset(query.Get("n"))
	if !ok {
		return page{}, apierr.New(400, apierr.PageInvalid, "invalid page size n: want a whole number, 0 or more")
	}

	p.n = int(min(n, int64(limit)))
	return p, nil
}

// collector returns one page of a listing, as a value to encode in JSON. If more entries follow, next is the last entry
// on this page; otherwise it is empty.
type collector func(
	w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session, p page,
) (response any, next string, err error)

// checkListing returns an error if a repository's content must not be listed. A missing repository has an empty list of
// referrers, so it reports instead that one which is withheld has to look the same.
func (h *base) checkListing(r *http.Request, rt route, s *httpguard.Session) (isWithheld bool, err error) {
	if rt.repo == "" {
		return false, nil
	}

	_, err = h.images.Gate.CheckRead(r.Context(), s.Who(), images.Content{Repo: rt.repo})
	if err != nil && rt.kind == kindReferrers && h.mirror.CheckPull(rt.repo) != nil {
		return true, nil
	}
	return false, err
}

// pages returns the handler for a paginated listing with at most limit entries per page. The handler brings the local
// state up to date before it calls collect.
func (h *base) pages(mediaType string, limit int, collect collector) handler {
	return func(w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session) error {
		p, err := parsePage(r.URL.Query(), limit)
		if err != nil {
			return err
		}

		if err := waitOrWarn(w, r, rt, s); err != nil {
			return err
		}

		p.isWithheld, err = h.checkListing(r, rt, s)
		if err != nil {
			return err
		}

		p.remote = h.listRemote(r, rt, s, p)
		if p.remote.err != nil {
			warnUnconfirmed(w, p.remote.err.Error())
		}

		memory, err := h.reserveMemory(r.Context(), s, maxListing)
		if err != nil {
			return err
		}
		defer memory.Release()

		// Building a long page takes as much CPU time as parsing a large manifest, so both share one limit.
		cpu, err := h.images.Parsing.Acquire(r.Context(), s.Request.Source, oci.MaxManifest, nil)
		if err != nil {
			return err
		}
		defer cpu.Release()

		response, next, err := collect(w, r, rt, s, p)
		if p.remote.err != nil && images.IsUnknown(err) {
			// Nothing is cached, but the repository may well exist upstream, so report the upstream's failure.
			w.Header().Del("Warning")
			return p.remote.err
		}
		if err != nil {
			return orStale(w, s, err)
		}

		if next != "" {
			linkNextPage(w, r, rt, p.n, next)
		}

		body, err := request.EncodeJSON(response)
		if err != nil {
			return err
		}

		// The client may be slow to read the page, so first give back the resources that sending doesn't need.
		cpu.Release()
		memory.Shrink(int64(len(body)))
		return request.WriteBody(w, mediaType, body)
	}
}

// linkNextPage sets the Link header that leads to the next page. The link repeats the request's query, but sets "n" to
// pageSize and "last" to cursor.
func linkNextPage(w http.ResponseWriter, r *http.Request, rt route, pageSize int, cursor string) {
	query := r.URL.Query()
	query.Set("n", strconv.Itoa(pageSize))
	query.Set("last", cursor)
	w.Header().Set("Link", "<"+rt.link(query)+`>; rel="next"`)
}
