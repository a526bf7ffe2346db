package client

// ScanCountsRequest names a scan report, and the image that it is attached to.
type ScanCountsRequest struct {
	// Repository is the name of the image's repository.
	Repository string `json:"repository"`
	// Digest is the digest of the image that was scanned.
	Digest string `json:"digest"`
	// Image is the digest of an index that lists the scanned image. If it is set, the VEX statements of other indexes
	// don't count.
	Image string `json:"image,omitempty"`
	// Report is the digest of the report's manifest.
	Report string `json:"report"`
	// Trust lists further authors whose VEX statements count for `gate`, separated by spaces. Each is an account, or
	// `upstream:NAME`.
	Trust string `json:"trust,omitempty"`
}

func (r ScanCountsRequest) repo() string { return r.Repository }

// ScanFindings is what a report says about its image.
type ScanFindings struct {
	// Counts is omitted if the report isn't among the image's current vulnerability scans, for example because a newer
	// report has replaced it. That doesn't mean that the image has no findings.
	Counts *ScanCounts `json:"counts,omitempty"`
	// Gate is like `counts`, but applies only the VEX statements of administrators, of the caller, and of trusted authors.
	Gate *ScanCounts `json:"gate,omitempty"`
}

// ScanCounts counts the findings of one report.
type ScanCounts struct {
	// Verdict is `clean`, `vulnerable` or `unknown`. Only a recent, complete scan gives `clean`.
	Verdict string `json:"verdict"`
	// Reasons says why the image may have further vulnerabilities, for example `scan is out of date`.
	Reasons []string `json:"reasons,omitempty"`
	// Ignored is the number of VEX statements that name a finding, but are about another product or don't count.
	Ignored int `json:"ignored_statements,omitempty"`
	// Critical is the number of critical findings.
	Critical int `json:"critical"`
	// High is the number of findings of high severity.
	High int `json:"high"`
	// Medium is the number of findings of medium severity.
	Medium int `json:"medium"`
	// Low is the number of findings of low or negligible severity.
	Low int `json:"low"`
	// Unknown is the number of findings that have no rating.
	Unknown int `json:"unknown"`
	// Dismissed is the number of findings that a VEX statement or the scanner's configuration dismisses. The other
	// numbers don't include them.
	Dismissed int `json:"dismissed"`
	// Fixable is the number of findings that have a fixed version, by severity.
	Fixable map[string]int `json:"fixable,omitempty"`
}

// CountScanFindings counts the findings of a scan report, after applying the VEX statements that are attached to the
// image or to its index.
var CountScanFindings = Call[ScanCountsRequest, ScanFindings]{
	Path: "/scan/counts", Stability: Internal, Right: MayPull, Repo: ScanCountsRequest.repo, Read: true,
}
