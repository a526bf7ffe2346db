package client

import "slices"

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
