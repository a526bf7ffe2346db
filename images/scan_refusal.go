package images

import (
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/report"
	"pier/internal/oci"
)

// ScanGateError means that a policy reserves a tag for scanned images, and that an image doesn't qualify. Its message
// names the image or the document that is in the way, and the next step.
type ScanGateError struct {
	Image Reference
	Gate  fsm.ScanGate
	// Findings holds the first few IDs of the vulnerabilities that fail the gate, and MoreFindings counts the others. If
	// there are none, Caveats says what is wrong with the scans of the first platform that fails.
	Findings     []string
	MoreFindings int
	Caveats      []report.Caveat
	// AwaitsScan reports that the obstacle is a missing scan, or content that a mirror has yet to download for it.
	AwaitsScan bool

	stored     oci.Repo // where the image is now, which differs from Image.Repo during a rename
	isMirrored bool
	advice     string
}

func (e *ScanGateError) Error() string {
	if len(e.Findings) == 0 {
		return fmt.Sprintf("%s needs an image with a recent, complete scan (policy %s): %s; %s",
			e.Image, e.Gate.Pattern, report.JoinCaveats(e.Caveats), e.advice)
	}

	named := strings.Join(e.Findings, ", ")
	if e.MoreFindings > 0 {
		named += fmt.Sprintf(" and %d more", e.MoreFindings)
	}
	return fmt.Sprintf("%s may not point at an image with findings rated %s or worse (policy %s), and %s has %s; "+
		"update the packages, or ask %s to run `pier scan allowlist add`",
		e.Image, e.Gate.FailOn, e.Gate.Pattern, e.nameOf(e.Image.Digest), named, managersOf(e.Gate.Namespace))
}

// nameFindings keeps only the IDs that the message names, because the error outlives the turn for reading the reports.
func (e *ScanGateError) nameFindings(ids []string) {
	slices.Sort(ids)
	ids = slices.Compact(ids)

	e.Findings = slices.Clone(ids[:min(len(ids), maxNamedFindings)])
	e.MoreFindings = len(ids) - len(e.Findings)
}

func (e *ScanGateError) nameOf(d digest.Digest) Reference {
	return Reference{Repo: e.stored, Digest: d}
}

// advise chooses the next step for the platform that has e.Caveats. Obstacles that no scan can remove come first.
func (e *ScanGateError) advise(platform report.Summary, hasLayers bool) {
	unread := slices.Concat(platform.Unreadable, platform.Omitted)
	isOnlyUnassessed := len(report.Threshold{AllowUnknown: true}.Obstacles(e.Caveats)) == 0

	switch {
	case platform.Truncated:
		e.advice = fmt.Sprintf("%s is too large to inspect; delete some of its attachments or of the indexes that list "+
			"it, or build it with fewer platforms", e.nameOf(e.Image.Digest))
	case len(unread) > 0:
		e.advice = fmt.Sprintf("an attachment is unreadable or one too many; delete it with `pier image rm %s`, "+
			"or build the "+
			"image without it", e.nameOf(unread[0]))
	case isOnlyUnassessed:
		e.advice = fmt.Sprintf("rebuild %s on a supported base image, or ask %s to set --allow-unknown",
			e.nameOf(platform.Digest), managersOf(e.Gate.Namespace))
	default:
		e.AwaitsScan = hasLayers || e.isMirrored
		e.advice = e.howToScan(platform, hasLayers)
	}
}

// howToScan says how a platform can get a scan that counts.
func (e *ScanGateError) howToScan(platform report.Summary, hasLayers bool) string {
	name := e.nameOf(platform.Digest)
	if !hasLayers && e.isMirrored {
		return fmt.Sprintf("%s is in quarantine; try again once it has been downloaded and scanned, "+
			"or pull it by digest if it has foreign layers", name)
	}
	if !hasLayers {
		return fmt.Sprintf("%s is incomplete or too large to scan; push it with all its layers, or leave it out", name)
	}
	if failure := platform.Failure; failure != nil && !fsm.IsCopy(failure.By) {
		return fmt.Sprintf("`pier image show %s` shows why; remove the cause, and have %s scan it again with %s",
			name, failure.By, failure.Tool)
	}

	scanner := "an account that has the scan permission"
	if e.Gate.Namespace == "" {
		scanner = "the administrators' scanner"
	}

	advice := fmt.Sprintf("wait until %s has scanned %s, then try again", scanner, name)
	if scan := platform.Newest(report.KindScan); scan != nil && !platform.Scanned && !scan.OfOtherImage {
		advice += fmt.Sprintf("; the scan by %s doesn't count, because only that scanner's own scans do, and only while "+
			"it can't push to %s", scan.By, e.Image.Repo)
	}
	return advice
}
