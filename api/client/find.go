package client

import "time"

// FindRequest asks for a page of a search. Text is the ID of a vulnerability, or a part of a package's name. Pattern
// and After are as in ListRequest.
type FindRequest struct {
	Text    string `json:"text"`
	Pattern string `json:"pattern,omitempty"`
	After   string `json:"after,omitempty"`
	// InUse searches only the images in use, also those without a tag. For callers that may not push, the latter count as
	// Searched.Unreadable.
	InUse bool `json:"in_use,string,omitempty"`
}

// Found is a page of a search. Next is the After of the next page, and is empty on the last one. Other pages may have
// no matches.
type Found struct {
	Matches  []Match  `json:"matches"`
	Searched Searched `json:"searched"`
	Next     string   `json:"next,omitempty"`
}

// Searched counts the images that a search has looked at. An image with several tags counts once.
type Searched struct {
	Images int `json:"images"`
	// NotScanned images have no scan report. NoReport counts those of them that have no SBOM either.
	NotScanned int `json:"notScanned"`
	NoReport   int `json:"noReport"`
	// Unreadable images have a report or an SBOM that is malformed, too large, or can't be read now.
	Unreadable int `json:"unreadable"`
	// Cut images have more than 100 matches. Only the first 100 are listed.
	Cut int `json:"cut"`
}

// Match is a package of an image. If the search was for a vulnerability, it has the ID, the severity, and the versions
// that fix it.
type Match struct {
	Repository string   `json:"repository"`
	Tags       []string `json:"tags"` // at most ten; none for an image that is only in use
	Digest     string   `json:"digest"`
	Platform   string   `json:"platform,omitempty"` // if the report is attached to one platform of an index
	Package    string   `json:"package"`
	Version    string   `json:"version,omitempty"`
	ID         string   `json:"id,omitempty"`
	Severity   string   `json:"severity,omitempty"`
	Fixed      string   `json:"fixed,omitempty"`
	// Report is the digest of the attachment. Pushed and By say when it was pushed, and by which user.
	Report string    `json:"report"`
	Pushed time.Time `json:"pushed"`
	By     string    `json:"by,omitempty"`
}

// Add appends the following page to f.
func (f *Found) Add(page Found) {
	f.Matches, f.Next = append(f.Matches, page.Matches...), page.Next
	f.Searched.Images += page.Searched.Images
	f.Searched.NotScanned += page.Searched.NotScanned
	f.Searched.NoReport += page.Searched.NoReport
	f.Searched.Unreadable += page.Searched.Unreadable
	f.Searched.Cut += page.Searched.Cut
}

// Find searches the newest scan reports and SBOMs of the tagged images that the caller may pull.
var Find = Call[FindRequest, Found]{Path: "/find", Right: LoggedIn, Read: true}
