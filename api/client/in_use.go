package client

import (
	"time"
)

// maxInUseRequest is the maximum size of an encoded InUseRequest, in bytes.
const maxInUseRequest = 8 << 20

// InUseRequest replaces an in-use list, which records the images that are running in a cluster or on a host.
type InUseRequest struct {
	// Name identifies the list. It defaults to the caller's name, and only administrators may choose a different one.
	Name string `json:"name,omitempty"`
	// Images lists up to 50,000 references of the form `REPOSITORY:TAG`, `REPOSITORY@DIGEST` or
	// `REPOSITORY:TAG@DIGEST`. They may begin with the registry's host.
	Images []string `json:"images" api:"optional"`
	// External lists references that begin with another registry's host, such as `docker.io/library/nginx:1`. Those
	// that an upstream serves count as the mirrored image. The others count if this registry has an image of that
	// name, unless their host is a well-known public registry.
	External []string `json:"external,omitempty"`
}

func (r InUseRequest) target() string { return r.Name }

// InUse identifies an in-use list, which records the images that are running in a cluster or on a host.
type InUse struct {
	// Name is the name of the in-use list.
	Name string `json:"name"`
	// Reported is when the list was last updated.
	Reported time.Time `json:"reported"`
}

// InUseList records the images that are running in a cluster or on a host, so that retention policies keep them.
type InUseList struct {
	InUse
	// Owner is the user or robot that the list belongs to. It is omitted if the list belongs to the administrators, or
	// has no owner yet.
	Owner string `json:"owner,omitempty"`
	// Images lists the reported references that exist in the registry.
	Images []string `json:"images"`
	// Missing lists the reported references that don't exist in the registry. The response to `/in-use/set` also
	// includes references that weren't stored because the caller may not report them.
	Missing []string `json:"missing,omitempty"`
	// Released lists the references that the list would no longer contain. Only `/in-use/test` fills it in.
	Released []string `json:"released,omitempty"`
	// Old is true if the list hasn't been updated for more than a day. An old list still protects its images.
	Old bool `json:"old,omitempty"`
}

var (
	// ListInUse returns all in-use lists, sorted by name.
	ListInUse = Call[None, []InUseList]{Path: "/in-use", Right: AdminUnlessOpen, Read: true}

	// SetInUse creates or replaces an in-use list. Retention policies keep the listed images until the list is replaced
	// or removed, or its owner is removed. The call fails and keeps the old list if an entry isn't a reference with a tag
	// or a digest, or if the old list protects images and the new one would protect none.
	SetInUse = Call[InUseRequest, InUseList]{
		Path: "/in-use/set", Right: MayReport, Target: InUseRequest.target, MaxBytes: maxInUseRequest,
	}

	// TestInUse previews the effect of `/in-use/set` without changing anything.
	TestInUse = Call[InUseRequest, InUseList]{
		Path: "/in-use/test", Right: MayReport, Target: InUseRequest.target, MaxBytes: maxInUseRequest,
		Audit: AuditLocally,
	}

	// RemoveInUse removes an in-use list, so that it no longer protects its images.
	RemoveInUse = Call[NameRequest, None]{Path: "/in-use/remove", Target: NameRequest.target}
)
