package client

import (
	"slices"
	"time"
)

// FindRequest asks for one page of a search through scan reports and SBOMs.
type FindRequest struct {
	// Text is a complete vulnerability ID or alias, part of a package name, or a severity. Case is ignored, and so is
	// punctuation in the name of a package. It is required unless `severity` or `fixable` is set.
	Text string `json:"text,omitempty"`
	// Severity selects the vulnerabilities that are rated at least `unknown`, `low`, `medium`, `high` or `critical`, and
	// that haven't been dismissed.
	Severity string `json:"severity,omitempty"`
	// Fixable selects the vulnerabilities that have a fixed version, and that haven't been dismissed.
	Fixable bool `json:"fixable,string,omitempty"`
	// Pattern is a repository pattern, such as `team/**`. The default is all repositories.
	Pattern string `json:"pattern,omitempty"`
	// After is the `next` cursor of the previous page. Omit it for the first page.
	After string `json:"after,omitempty"`
	// InUse searches only the images on in-use lists, including untagged ones. The caller must have logged in.
	InUse bool `json:"in_use,string,omitempty"`
	// Complete lists up to 10,000 matches for each image, instead of 100.
	Complete bool `json:"complete,string,omitempty"`
}

// Found is one page of search results.
type Found struct {
	// Matches lists the packages that were found. It can be empty even if more pages follow.
	Matches []Match `json:"matches"`
	// Vulnerabilities lists each vulnerability that was found and isn't dismissed once, by its CVE if it has one. It also
	// covers the matches that were cut.
	Vulnerabilities []string `json:"vulnerabilities,omitempty"`
	// Aliases lists other IDs of the vulnerability that were searched for too, from reports that the caller may read.
	Aliases []string `json:"aliases,omitempty"`
	// Names lists the package names that were searched for, if the text also had a version. The matches then include
	// all versions of those packages.
	Names []string `json:"names,omitempty"`
	// AliasesPending is true if the node is still reading reports, so that a later search may know more aliases.
	AliasesPending bool `json:"aliases_pending,omitempty"`
	// Searched counts the images that this page covers.
	Searched Searched `json:"searched"`
	// Next is the cursor to pass as `after` to get the next page. It is omitted on the last page.
	Next string `json:"next,omitempty"`
}

// Searched shows how complete a search was. An image with several tags is counted once.
type Searched struct {
	// Images is the number of images that were examined.
	Images int `json:"images"`
	// NotScanned is the number of images that lack a successful vulnerability scan of a platform.
	NotScanned int `json:"not_scanned"`
	// NoReport is the number of images that have neither a scan report nor an SBOM.
	NoReport int `json:"no_report"`
	// Unreadable is the number of images whose scan report or SBOM is malformed, too large or currently unavailable.
	Unreadable int `json:"unreadable"`
	// Cut is the number of images whose results were truncated to the first 100 matches, or 10,000 with `complete`.
	Cut int `json:"cut"`
	// ScanFailed is the number of images whose latest scan has failed. Their earlier reports were searched.
	ScanFailed int `json:"scan_failed,omitempty"`
	// UnreadableReports is the number of reports that are malformed, too large, unavailable or in an unknown format.
	UnreadableReports int `json:"unreadable_reports,omitempty"`
	// OmittedReports is the least number of reports that were left out because an image has too many.
	OmittedReports int `json:"omitted_reports,omitempty"`
	// Unknown is the number of images that the search couldn't fully answer for, for any reason.
	Unknown int `json:"unknown"`
	// Weak is the number of images whose scan is out of date, or whose scanner couldn't assess them.
	Weak int `json:"weak,omitempty"`
	// NoPackageList is the number of images that lack a list of packages, such as an SBOM, for a platform. It is set
	// only in a search for a package.
	NoPackageList int `json:"no_package_list,omitempty"`
	// Withheld is the number of untagged images that are live, but weren't searched because the caller may not push.
	Withheld int `json:"withheld,omitempty"`
	// Idle is the number of untagged images that weren't searched, because they aren't in use and haven't been pulled for
	// 30 days. The other fields don't count them. It isn't set with `in_use`.
	Idle int `json:"idle,omitempty"`
}

// Match is a package that a search found in an image.
type Match struct {
	// Repository is the name of the image's repository.
	Repository string `json:"repository"`
	// Tags lists up to ten of the image's tags. It is empty for an untagged image.
	Tags []string `json:"tags"`
	// Digest is the digest of the image.
	Digest string `json:"digest"`
	// Platform is set if the report covers one platform of a multi-platform image, such as `linux/amd64`.
	Platform string `json:"platform,omitempty"`
	// Package is the name of the package.
	Package string `json:"package"`
	// Version is the version of the package that the image contains.
	Version string `json:"version,omitempty"`
	// ID identifies the vulnerability. It is set only if the search was for a vulnerability.
	ID string `json:"id,omitempty"`
	// Severity rates the vulnerability as `unknown`, `low`, `medium`, `high` or `critical`.
	Severity string `json:"severity,omitempty"`
	// Fixed names the package versions that fix the vulnerability.
	Fixed string `json:"fixed,omitempty"`
	// Aliases lists other IDs of the same vulnerability.
	Aliases []string `json:"aliases,omitempty"`
	// URL is the address of the advisory, as given by the report.
	URL string `json:"url,omitempty"`
	// Location is the file in which the scanner found the package, if the report says so.
	Location string `json:"location,omitempty"`
	// Dismissal is set if a VEX statement or a rule of the scanner has dismissed the vulnerability.
	Dismissal *Dismissal `json:"dismissal,omitempty"`
	// Report is the digest of the attached scan report or SBOM that lists the package. It is empty if it would
	// reveal an untagged index.
	Report string `json:"report"`
	// Pushed is when the report was pushed.
	Pushed time.Time `json:"pushed"`
	// Created is when the report was written. It is earlier than `pushed` for a report that was copied.
	Created time.Time `json:"created,omitzero"`
	// By is the user or robot that pushed the report.
	By string `json:"by,omitempty"`
}

// Dismissal says who decided that a vulnerability doesn't count, and why.
type Dismissal struct {
	// Status is `not_affected`, `fixed`, `ignored` or `allowlisted`.
	Status string `json:"status"`
	// Author is the author that the document names. Pier doesn't verify it.
	Author string `json:"author,omitempty"`
	// Reason is the justification that the document gives.
	Reason string `json:"reason,omitempty"`
	// Report is the digest of the attached document. It is empty for an entry of an allowlist, and if it would reveal
	// an untagged index.
	Report string `json:"report"`
	// By is the user or robot that pushed the document.
	By string `json:"by,omitempty"`
}

// Add merges the next page of results into f, and advances f.Next.
func (f *Found) Add(page Found) {
	f.Matches = append(f.Matches, page.Matches...)
	f.Vulnerabilities = append(f.Vulnerabilities, page.Vulnerabilities...)
	slices.Sort(f.Vulnerabilities)
	f.Vulnerabilities = slices.Compact(f.Vulnerabilities)
	f.Next = page.Next
	f.Aliases = page.Aliases
	f.Names = page.Names
	f.AliasesPending = f.AliasesPending || page.AliasesPending

	f.Searched.Images += page.Searched.Images
	f.Searched.NotScanned += page.Searched.NotScanned
	f.Searched.NoReport += page.Searched.NoReport
	f.Searched.Unreadable += page.Searched.Unreadable
	f.Searched.Unknown += page.Searched.Unknown
	f.Searched.Weak += page.Searched.Weak
	f.Searched.NoPackageList += page.Searched.NoPackageList
	f.Searched.Cut += page.Searched.Cut
	f.Searched.ScanFailed += page.Searched.ScanFailed
	f.Searched.UnreadableReports += page.Searched.UnreadableReports
	f.Searched.OmittedReports += page.Searched.OmittedReports
	f.Searched.Withheld += page.Searched.Withheld
	f.Searched.Idle += page.Searched.Idle
}

// Find searches the current scan reports and SBOMs of the live images that the caller may pull: those that have a
// tag, are in use, or were pulled within the last 30 days.
var Find = Call[FindRequest, Found]{Path: "/find", Right: LoggedIn, Read: true}
