package registry

import (
	"cmp"
	"net/http"
	"net/url"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/request"
	"pier/fsm"
	"pier/internal/oci"
)

// Each entry of a tag's history has these annotations. They come from a draft of the distribution spec (pull request
// 606).
const (
	annotationTime  = "org.opencontainers.distribution.tag.timestamp"
	annotationEvent = "org.opencontainers.distribution.tag.event"
)

// maxHistoryPage is the maximum number of entries on one page of a tag's history.
const maxHistoryPage = 1000

// historyQuery selects entries of a tag's history. A filter that has its zero value matches every entry.
type historyQuery struct {
	n      int           // the page size
	before time.Time     // the exclusive upper bound of an entry's time
	since  time.Time     // the inclusive lower bound of an entry's time
	digest digest.Digest // the image that an entry must be about
}

// selects reports whether the filters match an entry with the given time and image.
func (q historyQuery) selects(when time.Time, image digest.Digest) bool {
	tooNew := !q.before.IsZero() && !when.Before(q.before)
	tooOld := when.Before(q.since)
	otherImage := q.digest != "" && image != q.digest
	return !tooNew && !tooOld && !otherImage
}

func parseHistoryQuery(query url.Values) (historyQuery, error) {
	p, err := parsePage(query, maxHistoryPage)
	if err != nil {
		return historyQuery{}, err
	}

	q := historyQuery{n: p.n}
	if text := query.Get("digest"); text != "" {
		q.digest, err = oci.ParseDigest(text)
		if err != nil {
			return historyQuery{}, err
		}
	}

	q.before, err = timeParameter(query, "before")
	if err != nil {
		return historyQuery{}, err
	}

	q.since, err = timeParameter(query, "since")
	if err != nil {
		return historyQuery{}, err
	}

	return q, nil
}

// timeParameter parses a query parameter in RFC 3339 format. It returns the zero time if the parameter is missing.
func timeParameter(query url.Values, name string) (time.Time, error) {
	text := query.Get(name)
	if text == "" {
		return time.Time{}, nil
	}

	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return time.Time{}, apierr.New(400, apierr.PageInvalid, "invalid %s: want a time such as 2026-12-18T17:40:00Z", name)
	}

	return t, nil
}

// historyIndex is the response body for a tag's history, in the form of an OCI image index.
type historyIndex struct {
	SchemaVersion int              `json:"schemaVersion"`
	MediaType     string           `json:"mediaType"`
	Manifests     []oci.Descriptor `json:"manifests"`
}

// getHistory lists the images that a tag has pointed at, newest first.
func (h *base) getHistory(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
	q, err := parseHistoryQuery(r.URL.Query())
	if err != nil {
		return err
	}

	if err := waitOrWarn(w, r, rt, s); err != nil {
		return err
	}

	entries, more, err := h.collectHistory(rt, q)
	if err != nil {
		return orStale(w, s, err)
	}

	if more && q.n > 0 {
		linkNextPage(w, r, rt, q.n, "before", entries[q.n-1].Annotations[annotationTime])
	}

	body, err := request.EncodeJSON(historyIndex{SchemaVersion: 2, MediaType: oci.TypeOCIIndex, Manifests: entries})
	if err != nil {
		return err
	}

	w.Header().Set("Cache-Control", cacheNever)
	return request.WriteBody(w, oci.TypeOCIIndex, body)
}

// collectHistory returns one page of a tag's history, and reports whether more entries follow. It returns
// fsm.ErrManifestUnknown if the tag has no history.
func (h *base) collectHistory(rt route, q historyQuery) (entries []oci.Descriptor, more bool, err error) {
	changes, err := h.state.History(rt.repo, rt.tag, fsm.MaxHistory)
	if err != nil {
		return nil, false, err
	}
	if len(changes) == 0 {
		return nil, false, fsm.ErrManifestUnknown
	}

	entries = []oci.Descriptor{}
	for i, change := range changes {
		event := "created"
		image := change
		if change.Digest == "" {
			// A deletion is listed with the image that the tag pointed at until then, which is in the next older change.
			event = "deleted"
			image = changes[min(i+1, len(changes)-1)]
		}

		if image.Digest == "" || !q.selects(change.Time, image.Digest) {
			continue
		}
		if len(entries) == q.n {
			return entries, true, nil
		}

		entries = append(entries, oci.Descriptor{
			MediaType: cmp.Or(image.MediaType, oci.TypeOCIManifest),
			Digest:    image.Digest,
			Size:      image.Size,
			Annotations: map[string]string{
				annotationTime:  change.Time.Format(time.RFC3339Nano),
				annotationEvent: event,
			},
		})
	}

	return entries, false, nil
}
