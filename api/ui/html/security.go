package html

import "time"

// Security is the page that lists the images that need attention.
type Security struct {
	SecurityScope
	// Tab is "critical", "high", "unscanned", "unsigned" or "namespaces".
	Tab string
	// These fields count images.
	Critical, CriticalInUse, High, Unsigned int

	Rows       []SecurityRow
	Namespaces []NamespaceTotal
	Paging
}

// NamespaceTotal counts the images of a top-level namespace. Name is empty for the repositories that are in none.
type NamespaceTotal struct {
	Name string
	// The counts mean the same as those on the tabs.
	Images, Critical, High, Incomplete int
}

func (Security) page() string { return "security" }

// SecurityScope says which images a Security page covers, and what it doesn't know about them.
type SecurityScope struct {
	// Pattern selects the repositories. It is empty for all that the visitor may pull.
	Pattern string
	// Incomplete counts those of the Images that are unscanned, or have a failed scan or an unreadable report.
	Images, Incomplete, Failed, Unreadable int
	// Withheld counts the untagged images in use that the visitor may not see.
	Withheld int
	// Counting is the number of repositories whose counts are still missing or out of date.
	Counting int
}

// Paging places a page within a list. First and Last count from 1, and the URLs are empty at the ends of the list.
type Paging struct {
	First, Last, Total int
	Previous, Next     string
}

// SecurityRow is an image on a Security page. Reference is ":TAG" or "@DIGEST".
type SecurityRow struct {
	Repository, Reference string
	OtherTags             []string
	InUse                 bool

	Counts []SeverityCount
	// Critical holds the IDs of a few critical vulnerabilities.
	Critical            []string
	Reported            time.Time
	Scanned, Unreadable bool
	Failure             string
	Weaknesses          []string // see Reports.Weaknesses

	// Signed is set in the list of unsigned images.
	Signed Signed
	// Packages and MorePackages are set on the page of a vulnerability.
	Packages     []AffectedPackage
	MorePackages bool
}

// AffectedPackage is a package in which a report has found a vulnerability.
type AffectedPackage struct {
	Name, Version, Fixed, Severity string

	Dismissed bool
	// Author and Reason are what the dismissing document claims, and By is the user who pushed that document.
	Author, Reason, By string
}

// VulnerabilityPage describes one vulnerability, and lists the images that have it.
type VulnerabilityPage struct {
	SecurityScope
	// Tab is "affected" or "dismissed".
	Tab string

	// The description comes from the reports of the listed images.
	ID, Title, Severity string
	Aliases, Advisories []string

	// These fields count images. NotSearched counts those that only the search page can examine.
	Affected, Dismissed, NotSearched int

	Rows []SecurityRow
	Paging
}

func (VulnerabilityPage) page() string { return "vulnerability" }
