package registry

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/request"
	"pier/fsm"
	"pier/internal/oci"
)

const (
	// maxReferrers is the maximum number of descriptors on one page.
	maxReferrers = 1000
	// maxReferrersBytes limits the size of a page, since annotations can be large and clients accept an index of at most
	// 4 MiB. Only a page with a single descriptor may exceed the limit.
	maxReferrersBytes = 3 << 20
)

// referrerIndex is the response body of the referrers API: an OCI image index whose descriptors are already encoded.
type referrerIndex struct {
	SchemaVersion int               `json:"schemaVersion"`
	MediaType     string            `json:"mediaType"`
	Manifests     []json.RawMessage `json:"manifests"`
}

// getReferrers lists the manifests whose subject is the route's digest. If there are none, the index is empty.
func (h *base) getReferrers(
	w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session, p page,
) (response any, next string, err error) {
	w.Header().Set("Cache-Control", cacheNever)

	artifactType := artifactTypeFilter(r)
	if artifactType != "" {
		w.Header().Set("OCI-Filters-Applied", "artifactType")
	}

	found, next, err := h.collectReferrers(rt, artifactType, p)
	if h.images.Manifests.Repair(r.Context(), s.Who(), err) {
		// A manifest was damaged on this node, and has now been fetched from another node.
		found, next, err = h.collectReferrers(rt, artifactType, p)
	}

	return referrerIndex{SchemaVersion: 2, MediaType: oci.TypeOCIIndex, Manifests: found}, next, err
}

// artifactTypeFilter returns the request's artifactType parameter. Some clients don't escape the plus sign in a type
// such as application/spdx+json, so it arrives as a space. A media type can have real spaces only in its parameters.
func artifactTypeFilter(r *http.Request) string {
	filter := r.URL.Query().Get("artifactType")
	name, _, _ := strings.Cut(filter, ";")
	return strings.ReplaceAll(name, " ", "+") + filter[len(name):]
}

// collectReferrers merges the local referrers with those of the upstream, and returns one page of them, ordered by
// digest. If more referrers follow, next is the last digest on this page.
func (h *base) collectReferrers(
	rt route, artifactType string, p page,
) (list []json.RawMessage, next string, err error) {
	if p.n == 0 {
		return []json.RawMessage{}, "", nil
	}

	remote := slices.DeleteFunc(slices.Clone(p.remote.referrers), func(d oci.Descriptor) bool {
		onEarlierPage := string(d.Digest) <= p.after
		otherType := artifactType != "" && d.ArtifactType != artifactType
		return onEarlierPage || otherType
	})
	slices.SortFunc(remote, func(a, b oci.Descriptor) int { return cmp.Compare(a.Digest, b.Digest) })

	result := referrerPage{limit: p.n, remote: remote, entries: []json.RawMessage{}}
	query := fsm.ReferrerQuery{ArtifactType: artifactType, After: p.after}
	if !p.isWithheld {
		err = h.state.Referrers(rt.repo, rt.digest, query, func(local oci.Descriptor) bool {
			return result.addRemoteBefore(local.Digest) && result.add(local)
		})
	}
	if result.next == "" {
		result.addRemoteBefore("")
	}

	return result.entries, result.next, errors.Join(err, result.err)
}

// referrerPage builds one page of referrers from descriptors that are added in digest order.
type referrerPage struct {
	limit  int              // the maximum number of entries
	remote []oci.Descriptor // the upstream's referrers that haven't been added yet, sorted by digest

	entries []json.RawMessage
	size    int    // the encoded size of the entries, in bytes
	last    string // the digest of the last entry
	next    string // the cursor for the next page; empty until a descriptor doesn't fit
	err     error
}

// add appends a descriptor. It returns false if the page is full or the descriptor can't be encoded.
func (p *referrerPage) add(d oci.Descriptor) bool {
	if string(d.Digest) == p.last {
		// The referrer exists both here and at the upstream, and is listed only once.
		return true
	}

	entry, err := request.EncodeJSON(d)
	if err != nil {
		p.err = fmt.Errorf("encode a referrer: %w", err)
		return false
	}

	p.size += len(entry)
	tooLarge := p.size > maxReferrersBytes && len(p.entries) > 0
	if len(p.entries) == p.limit || tooLarge {
		p.next = p.last
		return false
	}

	p.entries = append(p.entries, entry)
	p.last = d.Digest.String()
	return true
}

// addRemoteBefore appends the upstream's referrers whose digests sort before end, or all that remain if end is empty.
// It returns false as soon as one of them can't be added.
func (p *referrerPage) addRemoteBefore(end digest.Digest) bool {
	for len(p.remote) > 0 && (end == "" || p.remote[0].Digest < end) {
		if !p.add(p.remote[0]) {
			return false
		}
		p.remote = p.remote[1:]
	}

	return true
}
