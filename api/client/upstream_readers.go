package client

import (
	"context"
	"net/http"
	"slices"
)

// UpstreamReadersRequest describes changes that may let more people read the private images of upstreams.
type UpstreamReadersRequest struct {
	// Steps lists the changes to upstreams. Their passwords aren't needed.
	Steps []UpstreamStep `json:"steps,omitempty"`
	// Grant lists grants that would be added along with those changes.
	Grant []Grant `json:"grant,omitempty"`
	// Revoke lists grants that would be removed along with those changes.
	Revoke []Grant `json:"revoke,omitempty"`
}

// UpstreamReaders says who gains access to the images that an upstream's credentials can read.
type UpstreamReaders struct {
	// Name is the upstream's name in normalized form.
	Name string `json:"name"`
	// Grants lists the grants that give the access. Those of administrators are omitted.
	Grants []Grant `json:"grants"`
}

// Readers returns the subjects of the grants.
func (r UpstreamReaders) Readers() NewReaders {
	var subjects []string
	for _, grant := range r.Grants {
		subjects = append(subjects, grant.Subject)
	}

	slices.Sort(subjects)
	return NewReaders{Subjects: slices.Compact(subjects)}
}

// PreviewUpstreamReaders says who would gain access to private images through upstreams that have a user or a
// credential helper. It changes nothing.
var PreviewUpstreamReaders = Call[UpstreamReadersRequest, []UpstreamReaders]{
	Path: "/upstream/readers", Stability: Internal, Audit: AuditLocally,
}

// ReadersUnknownError means that a node is too old to preview who can read through an upstream.
type ReadersUnknownError struct {
	// HasUser is set if an upstream that may be affected has a user. Otherwise, only a credential helper of the node could
	// give it private images.
	HasUser bool
}

func (*ReadersUnknownError) Error() string {
	return "this node is too old to say who could read an upstream's private images; check that with `pier access ls`"
}

// UpstreamReaders calls PreviewUpstreamReaders. If the node is too old for that call, it returns a
// *ReadersUnknownError, unless the changes affect no upstream.
func (c *Client) UpstreamReaders(ctx context.Context, request UpstreamReadersRequest) ([]UpstreamReaders, error) {
	readers, err := PreviewUpstreamReaders.Do(ctx, c, request)
	if statusOf(err) != http.StatusNotFound {
		return readers, err
	}

	stored, err := ListUpstreams.Do(ctx, c, None{})
	if err != nil {
		return nil, err
	}

	// Only the node knows which stored upstream a name refers to.
	hasUser := slices.ContainsFunc(stored, func(u Upstream) bool { return u.Settings["user"] != "" }) ||
		slices.ContainsFunc(request.Steps, func(s UpstreamStep) bool { return s.Settings["user"] != "" })

	if !hasUser && len(request.Steps) == 0 {
		return nil, nil
	}
	return nil, &ReadersUnknownError{HasUser: hasUser}
}
