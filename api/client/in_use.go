package client

import (
	"time"
)

// MaxInUse is how many tags and digests a list of images in use may have.
const MaxInUse = 4000

// InUseRequest replaces the list of the images that run in a cluster or on a host.
type InUseRequest struct {
	// Name is the name of the list. The default is the caller's name, and only administrators may use another one.
	Name string `json:"name,omitempty"`
	// Images has REPOSITORY:TAG and REPOSITORY@DIGEST, without the registry's host.
	Images []string `json:"images"`
}

func (r InUseRequest) target() string { return r.Name }

// InUse names a list of images in use.
type InUse struct {
	Name     string    `json:"name"`
	Reported time.Time `json:"reported"`
}

// InUseList describes the images that run in a cluster or on a host.
type InUseList struct {
	InUse
	// Images has the tags and digests that the registry has, and Missing the others. In the answer to SetInUse, Missing
	// also has those that the caller may not pull, which are not stored.
	Images  []string `json:"images"`
	Missing []string `json:"missing,omitempty"`
	// Old says that the last report is older than a day. The list still counts.
	Old bool `json:"old,omitempty"`
}

var (
	// ListInUse lists the lists of images in use, by name.
	ListInUse = Call[None, []InUseList]{Path: "/in-use", Right: AdminUnlessOpen, Read: true}
	// SetInUse replaces a list. Retention keeps the listed images until the list is replaced or removed.
	SetInUse = Call[InUseRequest, InUseList]{Path: "/in-use/set", Right: LoggedIn, Target: InUseRequest.target}
	// RemoveInUse removes a list.
	RemoveInUse = Call[NameRequest, None]{Path: "/in-use/remove", Target: NameRequest.target}
)
