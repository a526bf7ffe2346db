package registry

import (
	"cmp"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/request"
	"pier/fsm"
)

// The annotations of a tag's history, as in the draft of the distribution spec (pull request 606).
const (
	annotationTime  = "org.opencontainers.distribution.tag.timestamp"
	annotationEvent = "org.opencontainers.distribution.tag.event"
)

// maxHistoryPage limits the entries on a page of a tag's history.
const maxHistoryPage = 1000

// historyQuery selects moves of a tag.
type historyQuery struct {
	n             int
	before, since time.Time
	digest        digest.Digest
}

func parseHistoryQuery(query url.Values) (historyQuery, error) {
	p, err := parsePage(query, maxHistoryPage)
	q := historyQuery{n: p.n, digest: digest.Digest(query.Get("digest"))}
	if err == nil && q.digest != "" {
		q.digest, err = fsm.ParseDigest(string(q.digest))
	}
	for name, to := range map[string]*time.Time{"before": &q.before, "since": &q.since} {
		if text := query.Get(name); text != "" && err == nil {
			if *to, err = time.Parse(time.RFC3339, text); err != nil {
				err = apierr.New(400, apierr.PageInvalid, "invalid %s: want a time such as 2026-12-18T17:40:00Z", name)
			}
		}
	}
	return q, err
}

// getHistory lists the images that a tag has pointed at, the newest first, as an image index. A deletion has the
// descriptor of the image that the tag pointed at until then.
func (g *base) getHistory(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
	q, err := parseHistoryQuery(r.URL.Query())
	if err == nil {
		err = waitOrWarn(w, r, rt, s)
	}
	if err != nil {
		return err
	}
	moves, err := g.state.History(rt.repo, rt.tag, fsm.MaxHistory)
	if err == nil && len(moves) == 0 {
		err = fsm.ErrManifestUnknown
	}
	if err != nil {
		return orStale(w, s, err)
	}
	index := struct {
		SchemaVersion int              `json:"schemaVersion"`
		MediaType     string           `json:"mediaType"`
		Manifests     []fsm.Descriptor `json:"manifests"`
	}{2, fsm.TypeOCIIndex, []fsm.Descriptor{}}
	for i, m := range moves {
		event, image := "created", m
		if m.Digest == "" {
			event, image = "deleted", moves[min(i+1, len(moves)-1)]
		}
		if !q.before.IsZero() && !m.Time.Before(q.before) || m.Time.Before(q.since) ||
			image.Digest == "" || q.digest != "" && image.Digest != q.digest {
			continue
		}
		if len(index.Manifests) == q.n {
			if q.n > 0 {
				query := r.URL.Query()
				query.Set("n", strconv.Itoa(q.n))
				query.Set("before", index.Manifests[q.n-1].Annotations[annotationTime])
				w.Header().Set("Link", "<"+rt.link(query)+`>; rel="next"`)
			}
			break
		}
		index.Manifests = append(index.Manifests, fsm.Descriptor{
			MediaType: cmp.Or(image.MediaType, fsm.TypeOCIManifest), Digest: image.Digest, Size: image.Size,
			Annotations: map[string]string{annotationTime: m.Time.Format(time.RFC3339Nano), annotationEvent: event},
		})
	}
	body, err := request.EncodeJSON(index)
	if err != nil {
		return err
	}
	w.Header().Set("Cache-Control", cacheNever)
	return request.WriteBody(w, fsm.TypeOCIIndex, body)
}
