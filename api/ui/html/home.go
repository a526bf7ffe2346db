package html

import (
	"fmt"
	"net/url"
	"strconv"
	"time"
)

// Visibility says who may pull a repository.
type Visibility string

// These are the visibilities. A repository has none while access control is off.
const (
	VisibilityPublic   Visibility = "public"   // anyone, without logging in
	VisibilityInternal Visibility = "internal" // every account
	VisibilityPrivate  Visibility = "private"  // only the accounts and groups that have a grant
)

// ImageCounts sums up the scan results of one or more repositories. All numbers count images, not findings.
type ImageCounts struct {
	Scanned, Unscanned int
	// Incomplete counts the images without a recent, complete scan, and Dismissed those with dismissed findings.
	Incomplete, Dismissed int
	// Critical, High and Lower count each image that has findings once, by its most severe finding.
	Critical, High, Lower int
	// Unreadable counts the images with a report that can't be read, and Failed those whose last scan failed.
	Unreadable, Failed int
	// Counting reports that the node hasn't looked at all images yet.
	Counting bool
}

// Add adds the counts of other repositories.
func (c *ImageCounts) Add(other ImageCounts) {
	c.Scanned += other.Scanned
	c.Unscanned += other.Unscanned
	c.Incomplete += other.Incomplete
	c.Dismissed += other.Dismissed
	c.Critical += other.Critical
	c.High += other.High
	c.Lower += other.Lower
	c.Unreadable += other.Unreadable
	c.Failed += other.Failed
	c.Counting = c.Counting || other.Counting
}

// Totals sums up one or more repositories.
type Totals struct {
	// Count is the number of repositories.
	Count int
	Tags  uint64
	Bytes int64
	// Pushed is the time of the most recent push.
	Pushed time.Time
	Images ImageCounts
}

// Add adds the totals of other repositories.
func (t *Totals) Add(other Totals) {
	t.Count += other.Count
	t.Tags += other.Tags
	t.Bytes += other.Bytes
	t.Images.Add(other.Images)

	if other.Pushed.After(t.Pushed) {
		t.Pushed = other.Pushed
	}
}

// Repository is a row in a list of repositories.
type Repository struct {
	Totals
	Name, Description string
	Visibility        Visibility
	// Quotas lists the quotas that apply to this repository alone.
	Quotas []Quota
	// Newest is the repository's newest tag apart from build caches, or nil if there is none.
	Newest *Tag
}

// RepositoryGroup shows the first repositories of a namespace or of a mirrored registry. Its totals cover all of them.
type RepositoryGroup struct {
	Totals
	// Name is the namespace or the upstream. It is empty for the repositories that are in no namespace.
	Name string
	// URL leads to all repositories of the group.
	URL    string
	Quotas []Quota
	Rows   []Repository
}

// ListView holds the parameters with which a visitor searches, filters and sorts a list of repositories.
type ListView struct {
	// Path is the URL path of the list.
	Path string
	// Search is the text from the search box, which also finds tags. Filter is text that the names must contain.
	Search, Filter string
	// Show is "local", "mirrored", "public", "critical", or empty for all repositories.
	Show string
	// Sort is "name", "size", "findings", or empty for the most recent push first.
	Sort string
	// Upstream limits the list to one mirrored registry, and TopLevel to the repositories that are in no namespace.
	Upstream string
	TopLevel bool
	// From is the number of rows or groups on earlier pages.
	From int
}

// Parameters returns the query parameters that differ from their defaults.
func (v ListView) Parameters() url.Values {
	values := url.Values{}
	for name, value := range map[string]string{
		"q": v.Search, "filter": v.Filter, "show": v.Show, "sort": v.Sort, "upstream": v.Upstream,
	} {
		if value != "" {
			values.Set(name, value)
		}
	}

	if v.TopLevel {
		values.Set("top-level", "yes")
	}
	if v.From > 0 {
		values.Set("from", strconv.Itoa(v.From))
	}
	return values
}

// URL returns the address of the list, starting at the row or group with the index from.
func (v ListView) URL(from int) string {
	v.From = from
	address := url.URL{Path: v.Path, RawQuery: v.Parameters().Encode()}
	return address.String()
}

// SortedBy returns the address of the list in another order.
func (v ListView) SortedBy(order string) string {
	v.Sort = order
	return v.URL(0)
}

// IsNarrowed reports whether the view can hide repositories.
func (v ListView) IsNarrowed() bool {
	return v.Search != "" || v.Filter != "" || v.Show != "" || v.Upstream != "" || v.TopLevel
}

// Repositories is the page that lists repositories, or shows the results of a search. Its totals cover the matching
// repositories on all pages.
type Repositories struct {
	Totals
	View ListView
	// Counting reports that findings are missing, which can also affect what is listed, and in which order.
	Counting bool

	// A list has either the groups in Local and Mirrored, or Rows.
	Local, Mirrored []RepositoryGroup
	Rows            []Repository

	// Paging counts groups if the list has them, and otherwise rows.
	Paging

	// Found and Digests list the tags and the digests that match the search. More reports that either may be truncated.
	Found, Digests []Tag
	More           bool
	// Packages has the matching packages and vulnerabilities. If it has no query, the browser loads them separately.
	Packages Find
}

func (Repositories) page() string { return "repositories" }

// BarWidth returns the used share of a quota as a percentage of at most 100, such as "18%".
func (q Quota) BarWidth() string {
	return fmt.Sprintf("%.0f%%", min(100*float64(q.Used)/float64(q.Limit), 100))
}
