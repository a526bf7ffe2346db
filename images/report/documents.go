package report

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/model"
	"pier/internal/oci"
)

// maxDocuments limits how many documents count for one manifest. Replaced documents cost only the inspection's budget.
const maxDocuments = 50

// With these annotations, cosign 2 and BuildKit declare what a layer attests.
const (
	cosignPredicate   = "predicateType"
	buildKitPredicate = "in-toto.io/predicate-type"
)

// These keywords are looked for in media types, artifact types and predicate types. Those in reportTypes promise
// packages or vulnerabilities, whereas an envelope may hold anything. The actual format is detected from the content.
var (
	reportTypes   = []string{"cyclonedx", "spdx", "sarif", "sbom", "syft", "vex", "vuln", "grype", "trivy"}
	envelopeTypes = []string{"slsa", "in-toto", "dsse", "sigstore.bundle"}
)

func hasKeyword(types string, keywords []string) bool {
	types = strings.ToLower(types[:min(len(types), 1024)])
	return slices.ContainsFunc(keywords, func(keyword string) bool { return strings.Contains(types, keyword) })
}

func suggestsDocument(types string) bool {
	return hasKeyword(types, reportTypes) || hasKeyword(types, envelopeTypes)
}

// isDocument reports whether the types of an artifact and its layer suggest a document.
func isDocument(artifactType string, layer oci.Descriptor) bool {
	return layer.MediaType == ChartType || suggestsDocument(artifactType) || suggestsDocument(layer.MediaType)
}

// attachment is a manifest that may hold documents.
type attachment struct {
	inspect.Attachment
	info     fsm.ManifestInfo
	manifest inspect.Manifest
	// rank is the number of newer attachments in the same group; see takeTurns.
	rank int
}

// predicateOf returns what a layer is declared to attest, or "".
func (a attachment) predicateOf(layer oci.Descriptor) string {
	predicate, _, _ := strings.Cut(a.Declared, " ")
	return cmp.Or(predicate, layer.Annotations[cosignPredicate], layer.Annotations[buildKitPredicate])
}

// declares reports whether any of the types of a layer and its attachment contains one of the keywords.
func (a attachment) declares(layer oci.Descriptor, keywords ...string) bool {
	return hasKeyword(a.predicateOf(layer), keywords) || hasKeyword(a.Declared+" "+layer.MediaType, keywords)
}

// mayBeReport reports whether a layer is declared to list packages or vulnerabilities, or is an attestation that
// doesn't declare what it attests.
func (a attachment) mayBeReport(layer oci.Descriptor) bool {
	isUndeclared := a.Kind == "Attestation" && a.predicateOf(layer) == ""
	return a.Kind == "Report" || a.Kind == "SBOM" || isUndeclared || a.declares(layer, reportTypes...)
}

// subject reads the documents that are attached directly to one manifest.
type subject struct {
	*walk
	attachments []attachment
	// candidates holds the documents that no document before them has replaced.
	candidates []candidate
	// failures holds all failed scans, including those that no longer count.
	failures []*Failure
	// found holds the headers of the documents, and lists those that are missing.
	found Summary
}

// groupBySubject selects the attachments that may hold documents, and groups them by what they are attached to. If it
// can't look up an attachment, it returns the others together with the error.
func (w *walk) groupBySubject(attachments []inspect.Attachment) (subjects []*subject, firstErr error) {
	byDigest := make(map[digest.Digest]*subject)

	for _, a := range attachments {
		if !mayHoldDocuments(a) {
			continue
		}

		info, err := w.inspection.Stat(a.Digest)
		if errors.Is(err, fsm.ErrManifestUnknown) {
			continue // The attachment has just been deleted.
		}
		if err != nil {
			firstErr = cmp.Or(firstErr, err)
			continue
		}

		s := byDigest[a.Subject]
		if s == nil {
			s = &subject{walk: w}
			byDigest[a.Subject] = s
			subjects = append(subjects, s)
		}
		s.attachments = append(s.attachments, attachment{Attachment: a, info: info})
	}
	return subjects, firstErr
}

func mayHoldDocuments(a inspect.Attachment) bool {
	switch a.Kind {
	case "Signature":
		return a.Type == "Sigstore" // A bundle without annotations may also be an attestation.
	case "Other":
		return suggestsDocument(a.Declared) || a.Type == model.TypeScanFailure
	default:
		return true
	}
}

// read fills s.found.
func (s *subject) read() {
	s.readCurrent(s.selectCandidates())

	for _, failure := range s.failures {
		if !s.isSuperseded(failure) {
			s.found.addFailure(failure)
		}
	}
}

// readCurrent adds the documents of the candidates that no other candidate replaces.
func (s *subject) readCurrent(candidates []candidate) {
	for _, c := range candidates {
		if !slices.ContainsFunc(candidates, c.isReplacedBy) {
			s.addDocument(c.Attached)
		}
	}
}

// selectCandidates reads the headers of as many documents as the limits allow, and returns each author's newest first.
// Authors and types take turns, so that one scanner's reports can't crowd out an older SBOM or another's report.
func (s *subject) selectCandidates() []candidate {
	takeTurns(s.attachments, func(a attachment) [3]string { return [3]string{a.info.By, a.Kind, a.Declared} })

	var selected []attachment
	for _, a := range s.attachments {
		if s.counted() >= maxDocuments || a.info.Size > inspect.MaxDecoded {
			s.found.Omitted = append(s.found.Omitted, a.Digest)
			continue
		}

		var err error
		a.manifest, err = s.inspection.Manifest(a.Digest, a.info.Size)
		if s.inspection.Err() != nil {
			break
		}
		if err != nil {
			s.found.Unreadable = append(s.found.Unreadable, a.Digest)
			continue
		}

		a.manifest = essentialsOf(a.manifest)
		s.addCandidates(a)

		a.manifest = inspect.Manifest{}
		selected = append(selected, a)
	}

	// Otherwise, a few huge documents from one author could use up maxImageEntries.
	takeTurns(selected, func(a attachment) string { return a.info.By })

	var ordered []candidate
	for _, a := range selected {
		for _, c := range s.candidates {
			if c.attachment.Digest == a.Digest {
				ordered = append(ordered, c)
			}
		}
	}
	return ordered
}

// essentialsOf returns those parts of a manifest that this package reads. Other annotations can take megabytes, which
// would stay in memory during the wait for a turn.
func essentialsOf(manifest inspect.Manifest) inspect.Manifest {
	essentials := inspect.Manifest{
		Subject: oci.Descriptor{Digest: manifest.Subject.Digest},
		Annotations: only(manifest.Annotations,
			v1.AnnotationCreated, model.AnnotationScanRole, model.AnnotationScanTool, model.AnnotationScanError),
	}

	for _, layer := range manifest.Layers {
		essentials.Layers = append(essentials.Layers, oci.Descriptor{
			MediaType:   layer.MediaType,
			Digest:      layer.Digest,
			Annotations: only(layer.Annotations, cosignPredicate, buildKitPredicate),
		})
	}
	return essentials
}

// only returns the annotations with the given names, or nil if there are none.
func only(annotations map[string]string, names ...string) map[string]string {
	var kept map[string]string
	for _, name := range names {
		value, ok := annotations[name]
		if !ok {
			continue
		}

		if kept == nil {
			kept = make(map[string]string)
		}
		kept[name] = value
	}
	return kept
}

// counted returns how much of maxDocuments has been used.
func (s *subject) counted() int {
	return len(s.candidates) + len(s.failures) + len(s.found.Unreadable) + len(s.found.Pending)
}

// addCandidates adds those documents of an attachment that no earlier candidate replaces.
func (s *subject) addCandidates(a attachment) {
	// A tag or an index can present any manifest as an attachment, even the clean report of another image.
	if named := a.manifest.Subject.Digest; named != "" && named != a.Subject {
		return
	}

	if annotations := a.manifest.Annotations; annotations[model.AnnotationScanRole] == model.ScanFailure {
		s.addFailure(a.document(&Report{}), shortLine(annotations[model.AnnotationScanError]))
		return
	}

	layers := a.manifest.Layers
	if len(layers) == 0 {
		s.found.Unreadable = append(s.found.Unreadable, a.Digest)
	}

	// Cosign 2 appends each new attestation to the same manifest.
	if a.Role == inspect.RoleAttestation {
		slices.Reverse(layers)
	}

	// A single attachment gets at most half of the limit.
	limit := min(s.counted()+maxDocuments/2, maxDocuments)

	for position, layer := range layers {
		if s.counted() >= limit {
			s.found.Omitted = append(s.found.Omitted, a.Digest)
			return
		}

		header, err := s.readHeader(layer)
		if err != nil {
			s.addError(a, layer, err)
			continue
		}

		c := candidate{Attached: a.document(header), attachment: a, position: position}
		c.OfOtherImage, _ = s.namesOtherImage(header, a.Subject) // A claim that can't be checked proves nothing.
		if !slices.ContainsFunc(s.candidates, c.isReplacedBy) {
			s.candidates = append(s.candidates, c)
		}
	}
}

// takeTurns sorts attachments so that the newest of each group come first, then the second newest, and so on.
func takeTurns[Group comparable](attachments []attachment, groupOf func(attachment) Group) {
	slices.SortStableFunc(attachments, func(a, b attachment) int { return b.info.Created.Compare(a.info.Created) })

	counts := make(map[Group]int)
	for i, a := range attachments {
		group := groupOf(a)
		attachments[i].rank = counts[group]
		counts[group]++
	}

	slices.SortStableFunc(attachments, func(a, b attachment) int { return cmp.Compare(a.rank, b.rank) })
}

// addDocument adds a document that no other one replaces.
func (s *subject) addDocument(document *Attached) {
	entries := document.contents.packages + document.contents.findings + document.contents.statements
	if entries > s.entriesLeft {
		s.found.Omitted = append(s.found.Omitted, document.Manifest)
		return
	}
	s.entriesLeft -= entries
	s.found.Documents = append(s.found.Documents, document)

	if document.Failed && document.Kind == KindScan {
		s.addFailure(document, "")
	}
}

func (s *subject) addFailure(run *Attached, reason string) {
	failure := &Failure{
		Manifest: run.Manifest, Created: run.Created, Pushed: run.Pushed, By: run.By, Tool: run.ToolName, Reason: reason,
	}
	s.failures = append(s.failures, failure)
}

// isSuperseded reports whether the scanner that failed has succeeded since. If it has no report that is going stale,
// any other scanner will do: a CI job or an experiment may never be repeated, so its failure would otherwise count
// forever.
func (s *subject) isSuperseded(failure *Failure) bool {
	isOwn := func(scan *Attached) bool {
		return scan.Scanned && scan.By == failure.By && scan.ToolName == failure.Tool
	}
	hasOwnReport := slices.ContainsFunc(s.found.Documents, isOwn)
	isCopy := fsm.IsCopy(failure.By) // The original scanner will never report here.

	return slices.ContainsFunc(s.found.Documents, func(scan *Attached) bool {
		isLater := cmp.Or(scan.Created.Compare(failure.Created), scan.Pushed.Compare(failure.Pushed)) > 0
		return scan.Scanned && !scan.OfOtherImage && isLater && (isOwn(scan) || !hasOwnReport || isCopy)
	})
}

// scanner returns the tool that `pier scan run` has named in the attachment, or "".
func (a attachment) scanner() string {
	return strings.ToLower(shortLine(a.manifest.Annotations[model.AnnotationScanTool]))
}

// annotated applies the annotations of `pier scan run` to a copy of a header. They say what the content can't: Trivy's
// CycloneDX looks the same after a clean scan as without a scan, and Grype's SBOM includes findings that go stale.
func (a attachment) annotated(original *Report) *Report {
	report := *original
	report.ToolName = cmp.Or(a.scanner(), report.ToolName)

	role := a.manifest.Annotations[model.AnnotationScanRole]
	if role == model.ScanReport {
		// The scanner may have unpacked the image, and may write a fixed time to make its reports reproducible.
		report.OfSource = false
		report.Timestamp = time.Time{}
	}

	switch {
	case role == model.ScanReport && (report.Kind == KindSBOM || report.Kind == KindAnalysis):
		report.Kind = KindScan
		report.Name = ""
		report.Scanned = !report.Failed
	case role == model.ScanSBOM && report.Kind == KindScan:
		report.Kind = KindSBOM
		report.Scanned = false
		report.contents.findings = 0
		report.Counts = Counts{}
	}
	return &report
}

// document returns a report together with what its attachment says about it.
func (a attachment) document(report *Report) *Attached {
	document := &Attached{
		Report:   a.annotated(report),
		Manifest: a.info.Digest,
		Pushed:   a.info.Created,
		By:       a.info.By,
		Subject:  a.Subject,
		Platform: a.Platform,
		Withheld: a.Withheld,

		FromPierScan: a.manifest.Annotations[model.AnnotationScanRole] == model.ScanReport,
		namesSubject: a.manifest.Subject.Digest == a.Subject,
	}

	document.setTimes(firstTime(a.manifest.Annotations[v1.AnnotationCreated]))
	return document
}

// addError records why a layer couldn't be read. Attestations that aren't reports, such as test results, are ignored.
func (s *subject) addError(a attachment, layer oci.Descriptor, err error) {
	// A pull-through cache may have an attestation without its layers. Waiting for them wouldn't help.
	isMissing := errors.Is(err, errNotStored)

	switch {
	case errors.Is(err, ErrPending) && !isMissing:
		s.found.Pending = append(s.found.Pending, a.Digest)
	case s.isOnlySBOM(a, layer, err):
		s.found.UnreadableSBOMs = union(s.found.UnreadableSBOMs, []digest.Digest{a.Digest})
	case errors.Is(err, ErrInvalid) || a.mayBeReport(layer):
		s.found.Unreadable = append(s.found.Unreadable, a.Digest)
	}
}

// isOnlySBOM reports whether a verdict can do without a layer. Pier takes neither findings nor statements from SPDX and
// Syft. CycloneDX can hold both, so pages mention an unreadable one, but a gate has its own scanner's report to go by.
// A malformed one is a mistake, such as a truncated report, and closes the gate.
func (s *subject) isOnlySBOM(a attachment, layer oci.Descriptor, err error) bool {
	if a.Kind == "Report" || a.declares(layer, "vex", "vuln") {
		return false
	}
	if a.declares(layer, "spdx", "syft") {
		return true
	}

	isSBOM := a.Kind == "SBOM" || a.declares(layer, "cyclonedx", "sbom")
	exceedsLimit := errors.Is(err, errTooLarge) || errors.Is(err, errTooMany)
	isMalformed := a.declares(layer, "json") && errors.Is(err, ErrInvalid) && !exceedsLimit
	return isSBOM && !isMalformed && s.trust != nil && s.trust.Author != nil
}
