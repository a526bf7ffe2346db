package html

import "time"

// InUse shows the lists of images in use.
type InUse struct {
	Lists     []InUseList
	MayChange bool
}

// InUseList has the images that run in a cluster or on a host. Images and Missing have the first of them, and Count and
// MissingCount their numbers. Old says that the last report is older than a day.
type InUseList struct {
	Name                string
	Reported            time.Time
	Old                 bool
	Images              []UsedImage
	Missing             []string
	Count, MissingCount int
}

// UsedImage is an image of a list. Its Reference is :TAG or @DIGEST.
type UsedImage struct{ Repository, Reference string }

func (InUse) page() string { return "in-use" }
