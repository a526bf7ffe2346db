package registry

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/request"
	"pier/fsm"
)

const (
	maxReferrers      = 1000    // descriptors on a page
	maxReferrersBytes = 3 << 20 // of a page; clients accept an index of 4 MiB
)

type referrerIndex struct {
	SchemaVersion int               `json:"schemaVersion"`
	MediaType     string            `json:"mediaType"`
	Manifests     []json.RawMessage `json:"manifests"`
}

// getReferrers lists the manifests whose subject is a digest, as an image index that may be empty.
func (g *base) getReferrers(
	w http.ResponseWriter, r *http.Request, rt route, s *access.Session, p page,
) (answer any, next string, err error) {
	w.Header().Set("Cache-Control", cacheNever)
	artifactType := r.URL.Query().Get("artifactType")
	if artifactType != "" {
		w.Header().Set("OCI-Filters-Applied", "artifactType")
	}
	found, next, err := g.collectReferrers(rt, artifactType, p)
	if g.images.Manifests.Repair(r.Context(), s.Who(), err) {
		found, next, err = g.collectReferrers(rt, artifactType, p)
	}
	return referrerIndex{SchemaVersion: 2, MediaType: fsm.TypeOCIIndex, Manifests: found}, next, err
}

// collectReferrers returns a page: at most p.n descriptors and at most maxReferrersBytes, since annotations can be
// large. A single descriptor may exceed that size. If more follow, next is the last digest of the page.
func (g *base) collectReferrers(
	rt route, artifactType string, p page,
) (list []json.RawMessage, next string, err error) {
	list = []json.RawMessage{}
	if p.n == 0 {
		return list, "", nil
	}
	size, last := 0, ""
	var failed error
	add := func(d fsm.Descriptor) bool {
		if string(d.Digest) == last { // the upstream has it too
			return true
		}
		entry, err := request.EncodeJSON(d)
		if err != nil {
			failed = fmt.Errorf("encode a referrer: %w", err)
			return false
		}
		if size += len(entry); len(list) == p.n || size > maxReferrersBytes && len(list) > 0 {
			next = last
			return false
		}
		list, last = append(list, entry), d.Digest.String()
		return true
	}
	remote := slices.DeleteFunc(slices.Clone(p.remote.referrers), func(d fsm.Descriptor) bool {
		return string(d.Digest) <= p.after || artifactType != "" && d.ArtifactType != artifactType
	})
	slices.SortFunc(remote, func(a, b fsm.Descriptor) int { return cmp.Compare(a.Digest, b.Digest) })
	addRemote := func(before digest.Digest) bool {
		for ; len(remote) > 0 && (before == "" || remote[0].Digest < before); remote = remote[1:] {
			if !add(remote[0]) {
				return false
			}
		}
		return true
	}
	query := fsm.ReferrerQuery{ArtifactType: artifactType, After: p.after}
	err = g.state.Referrers(rt.repo, rt.digest, query, func(d fsm.Descriptor) bool {
		return addRemote(d.Digest) && add(d)
	})
	if next == "" {
		addRemote("")
	}
	return list, next, errors.Join(err, failed)
}
