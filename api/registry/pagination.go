package registry

import (
	"net/http"
	"net/url"
	"strconv"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/request"
	"pier/fsm"
	"pier/images"
)

const (
	// maxPage is the maximum number of entries on a page. It is large because many clients read only the first page.
	maxPage = 10000
	// maxListing is how many bytes of memory a page reserves until it is complete.
	maxListing = 4 << 20
)

// page is the part of a listing that a request asks for.
type page struct {
	after  string
	n      int
	remote remoteList
}

// parsePage parses the parameters n and last. It reduces n to limit.
func parsePage(query url.Values, limit int) (page, error) {
	p := page{after: query.Get("last"), n: limit}
	if query.Get("n") == "" {
		return p, nil
	}
	n, ok := parseOffset(query.Get("n"))
	if !ok {
		return page{}, apierr.New(400, apierr.PageInvalid, "invalid n: want a whole number, 0 or more")
	}
	p.n = int(min(n, int64(limit)))
	return p, nil
}

// collector returns a page of a listing. If more entries follow, next is the last one of the page.
type collector func(
	w http.ResponseWriter, r *http.Request, rt route, s *access.Session, p page,
) (answer any, next string, err error)

// pages returns the handler of a listing, with at most limit entries on a page. It answers from the latest state.
func (g *base) pages(mediaType string, limit int, collect collector) handler {
	return func(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
		p, err := parsePage(r.URL.Query(), limit)
		if err == nil {
			err = waitOrWarn(w, r, rt, s)
		}
		if err != nil {
			return err
		}
		if p.remote = g.listRemote(r, rt, s); p.remote.err != nil {
			warnUnconfirmed(w, p.remote.err.Error())
		}
		memory, err := g.reserveMemory(r.Context(), s, maxListing)
		if err != nil {
			return err
		}
		defer memory.Release()
		// A long page takes as much CPU time as parsing a large manifest, so both share a limit.
		turn, err := g.images.Parsing.Acquire(r.Context(), s.Request.Source, fsm.MaxManifest, nil)
		if err != nil {
			return err
		}
		defer turn.Release()
		answer, next, err := collect(w, r, rt, s, p)
		if p.remote.err != nil && images.IsUnknown(err) {
			w.Header().Del("Warning")
			return p.remote.err
		} else if err != nil {
			return orStale(w, s, err)
		}
		if next != "" {
			query := r.URL.Query()
			query.Set("last", next)
			query.Set("n", strconv.Itoa(p.n))
			w.Header().Set("Link", "<"+rt.link(query)+`>; rel="next"`)
		}
		body, err := request.EncodeJSON(answer)
		if err != nil {
			return err
		}
		turn.Release() // the client may take long to read the page
		memory.Shrink(int64(len(body)))
		return request.WriteBody(w, mediaType, body)
	}
}
