package report

import (
	"slices"
	"strings"
	"time"

	"pier/images/inspect"
)

// Verdict says whether an image has known vulnerabilities.
type Verdict string

// These are the verdicts. Only a recent, complete scan makes an image clean, but findings count however old they are.
const (
	VerdictClean      Verdict = "clean"
	VerdictVulnerable Verdict = "vulnerable"
	VerdictUnknown    Verdict = "unknown"
)

// Caveat is a reason why an image may have more vulnerabilities than its reports show. Its value is shown to users.
type Caveat string

// These caveats mean that a scan is missing or has failed.
const (
	NotScanned    Caveat = "not scanned"
	PartlyScanned Caveat = "partly scanned"
	Outdated      Caveat = "scan is out of date"
	Undated       Caveat = "scan has no date"
	ScanFailed    Caveat = "scan failed"
	OtherImage    Caveat = "report is about another image"
	Unread        Caveat = "not all reports were read"
)

// These caveats mean that a scan has succeeded, but that the scanner couldn't assess the image.
const (
	EndOfLife  Caveat = "operating system is no longer supported"
	NoPackages Caveat = "scanner recognized no packages"
)

// JoinCaveats lists caveats for a message.
func JoinCaveats(caveats []Caveat) string {
	var texts []string
	for _, caveat := range caveats {
		texts = append(texts, string(caveat))
	}
	return strings.Join(texts, ", ")
}

// Verdict decides whether the image is clean, vulnerable or unknown, for all commands, pages, metrics and gates. The
// caveats give the reasons for an unknown verdict. A vulnerable image can have caveats too.
func (s Summary) Verdict() (Verdict, []Caveat) {
	var caveats []Caveat
	if !s.Scanned && s.Newest(KindScan) == nil {
		caveats = append(caveats, NotScanned)
	} else if !s.Scanned {
		caveats = append(caveats, PartlyScanned)
	}

	caveats = append(caveats, s.Weaknesses...)
	if s.Failure != nil {
		caveats = append(caveats, ScanFailed)
	}
	if !s.IsComplete() {
		caveats = append(caveats, Unread)
	}

	switch {
	case len(s.Findings) > 0:
		return VerdictVulnerable, caveats
	case len(caveats) > 0:
		return VerdictUnknown, caveats
	}
	return VerdictClean, nil
}

// weighScans sets the fields of one platform's summary that say how much its scans prove.
func (w *walk) weighScans(summary *Summary) {
	var newest time.Time
	var hasMisplacedScan bool

	for _, scan := range summary.Documents {
		if !scan.Scanned || scan.OfSource || !w.trust.countsScan(scan) || !w.isScanOf(scan, summary) {
			continue
		}
		if scan.OfOtherImage {
			hasMisplacedScan = true
			continue
		}

		summary.Scanned = true
		if scan.isDated && scan.Created.After(newest) {
			newest = scan.Created
		}
		if caveat := summary.limitationOf(scan); caveat != "" {
			summary.Weaknesses = union(summary.Weaknesses, []Caveat{caveat})
		}
	}

	switch expiry := newest.Add(w.rules.MaxAge); {
	case !summary.Scanned && hasMisplacedScan:
		summary.Weaknesses = append(summary.Weaknesses, OtherImage)
	case !summary.Scanned:
	case newest.IsZero():
		summary.Weaknesses = append(summary.Weaknesses, Undated)
	case !time.Now().Before(expiry):
		summary.Weaknesses = append(summary.Weaknesses, Outdated)
	default:
		summary.Expires = expiry
	}
}

// isScanOf reports whether a scan has looked at the very platform of a summary. A scanner that is given an index looks
// at only one of its platforms, so such a scan counts only if the index has no other.
func (w *walk) isScanOf(scan *Attached, platform *Summary) bool {
	info, err := w.inspection.Stat(platform.Digest)
	if err != nil || inspect.IsIndex(info.MediaType) {
		return false
	}
	if scan.Subject == platform.Digest {
		return true
	}

	if _, isKnown := w.isSingle[scan.Subject]; !isKnown {
		members, err := w.inspection.Members(scan.Subject)
		w.isSingle[scan.Subject] = len(members) == 1 && members[0].Digest == platform.Digest && err == nil
	}
	return w.isSingle[scan.Subject]
}

// limitationOf says why the scanner couldn't assess the image, or returns "". Grype's reports list no packages, so the
// SBOM of the same run has to show that it found none.
func (s Summary) limitationOf(scan *Attached) Caveat {
	isEmptyInventory := func(sbom *Attached) bool {
		return sbom.ToolName == scan.ToolName && sbom.By == scan.By && sbom.contents.packages == 0
	}
	if scan.contents.findings == 0 && slices.ContainsFunc(s.OfKind(KindSBOM), isEmptyInventory) {
		return NoPackages
	}
	return scan.Limitation
}
