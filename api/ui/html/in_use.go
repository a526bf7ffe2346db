package html

import "time"

// InUse is the page that shows the running images reported by clusters and hosts.
type InUse struct {
	Lists     []InUseList
	MayChange bool
}

// InUseList holds the images that one cluster or host has reported as running.
type InUseList struct {
	Name     string
	Reported time.Time
	// Owner is the account that the list belongs to, if there is one.
	Owner string
	// Old is set if the last report is more than a day old.
	Old bool

	// Images lists the reported images that the registry has, and Missing lists those that it lacks. Both lists may be
	// truncated, so Count and MissingCount give their full lengths.
	Images              []UsedImage
	Missing             []string
	Count, MissingCount int
}

// UsedImage names an image in an InUseList. Reference is ":TAG" or "@DIGEST".
type UsedImage struct{ Repository, Reference string }

func (InUse) page() string { return "in-use" }
