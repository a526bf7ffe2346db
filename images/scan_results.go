package images

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/images/report"
	"pier/internal/model"
	"pier/internal/oci"
)

const (
	// maxResultManifest is the size in bytes of the largest manifest that a scan may attach.
	maxResultManifest = 16 << 10
	// maxOwnResults is how many attachments an account with only the scan permission may have on one image.
	maxOwnResults = 12
	// maxLeaderSkew allows for the leader's clock, which has dated the earlier results, being ahead of this node's.
	maxLeaderSkew = 5 * time.Minute
)

// Clients and pages classify an attachment by keywords in its artifact type. The type of a scanner's document must name
// a format of SBOMs or reports, and nothing else.
var (
	resultTypes = regexp.MustCompile(`(?i)cyclonedx|spdx|sarif|sbom|syft|grype|trivy`)
	otherTypes  = regexp.MustCompile(`(?i)sig|notary|vex|slsa|in-toto|dsse`)
)

// Scans lists the images that scanners should scan, and decides what they may attach. It is safe for concurrent use.
type Scans struct {
	*shared
	reports *report.Reader
	authors atomic.Pointer[Authors]
}

// ScanResult is an attachment that a scanner has pushed.
type ScanResult struct {
	fsm.ManifestInfo
	Document    oci.Descriptor
	Annotations map[string]string
}

// written returns when a result was made, which can't be later than its arrival.
func (r ScanResult) written() time.Time {
	claimed, _ := time.Parse(time.RFC3339, r.Annotations[v1.AnnotationCreated])
	return report.Earliest(claimed, r.Created)
}

// series identifies the results of one author that replace one another. The zero value replaces nothing.
type series struct{ tool, role, name string }

func (s series) replaces(old series) bool {
	endsFailure := s.role == model.ScanReport && old == series{tool: s.tool, role: model.ScanFailure}
	return s.role != "" && (s == old || endsFailure)
}

// declaredSeries returns the series that a manifest's annotations name, if any.
func declaredSeries(annotations map[string]string) series {
	declared := series{tool: annotations[model.AnnotationScanTool], role: annotations[model.AnnotationScanRole]}
	roles := []string{model.ScanSBOM, model.ScanReport, model.ScanFailure}
	if declared.tool == "" || !slices.Contains(roles, declared.role) {
		return series{}
	}
	return declared
}

// seriesOf returns the series of a result. For a result without annotations, as from `oras attach`, the document's own
// tool, kind and name decide.
func (s *Scans) seriesOf(ctx context.Context, repo oci.Repo, result ScanResult) series {
	if declared := declaredSeries(result.Annotations); declared.role != "" {
		if s.isFailure(ctx, repo, result) {
			declared.role = model.ScanFailure
		}
		return declared
	}

	document, err := s.reports.Header(ctx, repo, result.Document)
	if err != nil || !isScanOutput(document) {
		return series{}
	}

	// The prefix keeps these series apart from the declared ones.
	role := "document " + string(document.Kind)
	if document.OfSource {
		role = "source " + role
	}
	if document.Failed {
		role = "failed " + role
	}
	return series{tool: document.ToolName, role: role, name: document.Name}
}

// isFailure reports whether a result records a failed scan, whatever role it declares.
func (s *Scans) isFailure(ctx context.Context, repo oci.Repo, result ScanResult) bool {
	if result.Document.Digest == v1.DescriptorEmptyJSON.Digest {
		return true
	}

	document, err := s.reports.Header(ctx, repo, result.Document)
	return err == nil && document.Failed
}

// replacedBy returns the results that a result of the same author replaces. It never replaces a newer one.
func (s *Scans) replacedBy(ctx context.Context, repo oci.Repo, result ScanResult, others []ScanResult) []digest.Digest {
	current := s.seriesOf(ctx, repo, result)

	var replaced []digest.Digest
	for _, old := range others {
		if !old.written().After(result.written()) && current.replaces(s.seriesOf(ctx, repo, old)) {
			replaced = append(replaced, old.Digest)
		}
	}
	return replaced
}

func isScanOutput(document *report.Report) bool {
	kinds := []report.Kind{report.KindScan, report.KindSBOM, report.KindAnalysis}
	return slices.Contains(kinds, document.Kind) && !document.HasStatements()
}

// admitResult checks an attachment against the limits for scans, and returns its command without the manifest. An
// ordinary push replaces nothing, so an import or a restore keeps the results of all scanners.
func (s *Scans) admitResult(
	ctx context.Context, caller propose.Caller, cmd fsm.PutManifest, manifest inspect.Manifest,
) (admitted fsm.AttachResult, err error) {
	isScanner := caller.IsScanner(cmd.Repo)
	if !isScanner && !caller.Scanning {
		return admitted, nil
	}

	if len(manifest.Layers) != 1 || len(cmd.Body) > maxResultManifest {
		return admitted, refuse(Forbidden, "the result of a scan must have one file, and a manifest of at most %d KiB; "+
			"attach each document separately", maxResultManifest>>10)
	}
	if isScanner {
		if err := s.checkResult(ctx, cmd.Repo, manifest); err != nil {
			return admitted, err
		}
	}

	// Such a result would replace one that is about the right image.
	if s.reports.NamesOtherImage(ctx, cmd.Repo, manifest.Layers[0], manifest.Subject.Digest) {
		return admitted, refuse(Invalid, "the document is about another image than %s@%s; scan that image by its "+
			"digest, without converting it", cmd.Repo, manifest.Subject.Digest)
	}

	earlier, err := resultsOf(s.inspector.Inspect(ctx, cmd.Repo), manifest.Subject.Digest, caller.Name)
	if errors.Is(err, inspect.ErrBudget) {
		return admitted, refuse(Forbidden, "%v; delete some attachments of %s@%s", err, cmd.Repo, manifest.Subject.Digest)
	}
	if err != nil {
		return admitted, err
	}

	result := ScanResult{
		Document:    manifest.Layers[0],
		Annotations: manifest.Annotations,
		Created:     time.Now().Add(maxLeaderSkew),
	}

	replaced := s.replacedBy(ctx, cmd.Repo, result, earlier)
	if isScanner && len(replaced) == 0 && len(earlier) >= maxOwnResults {
		return admitted, refuse(Forbidden, "%s already has %d attachments on %s@%s; use the same tool and document name "+
			"for each scan, or have the old attachments deleted", caller.Name, len(earlier), cmd.Repo, manifest.Subject.Digest)
	}

	authors := *s.authors.Load()
	return fsm.AttachResult{
		Attach:    fsm.Attach{Replaces: replaced},
		Unchanged: len(replaced) == 1 && s.confirms(ctx, cmd.Repo, result, replaced[0], earlier),
		Trusted:   !caller.Permissions.IsTenant() || authors.ScansForAdministrators(caller.Name, cmd.Repo),
	}, nil
}

// confirms reports whether a result says the same as the earlier one that it replaces, and no scan has failed since.
func (s *Scans) confirms(
	ctx context.Context, repo oci.Repo, result ScanResult, replaced digest.Digest, earlier []ScanResult,
) bool {
	i := slices.IndexFunc(earlier, func(old ScanResult) bool { return old.Digest == replaced })
	if slices.ContainsFunc(earlier[i:], func(old ScanResult) bool { return s.isFailure(ctx, repo, old) }) {
		return false
	}

	after, err := s.reports.Header(ctx, repo, result.Document)
	return err == nil && isScanOutput(after) && s.reports.SayTheSame(ctx, repo, earlier[i].Document, result.Document)
}

// checkResult returns an error unless a manifest with one layer is an SBOM, a report or the mark of a failure.
// Allowing no other references also keeps a result from protecting an image or its layers from garbage collection.
func (s *Scans) checkResult(ctx context.Context, repo oci.Repo, manifest inspect.Manifest) error {
	layer := manifest.Layers[0]
	empty := v1.DescriptorEmptyJSON.Digest

	switch {
	case manifest.Config.Digest != empty || isForeign(layer):
		return refuseResult("it has a configuration or a foreign layer")
	case s.mayBeAttachment(repo, manifest.Subject.Digest):
		return refuseResult("its subject is another attachment")
	case hasSigstoreAnnotations(manifest):
		return refuseResult("it has the annotations of a signature")
	case manifest.ArtifactType == model.TypeScanFailure && layer.Digest == empty:
		return nil
	case !resultTypes.MatchString(manifest.ArtifactType) || otherTypes.MatchString(manifest.ArtifactType):
		return refuseResult("its artifact type names no format of SBOMs or reports")
	}

	document, err := s.reports.Header(ctx, repo, layer)
	switch {
	case errors.Is(err, report.ErrPending):
		return documentUnavailable(err)
	case err != nil:
		return refuseResult("its document can't be read (" + err.Error() + ")")
	case !isScanOutput(document):
		return refuseResult("its document is of another kind, such as VEX or provenance")
	}
	return nil
}

// mayBeAttachment reports whether a manifest has a subject and the empty configuration, or its record can't be read.
func (s *Scans) mayBeAttachment(repo oci.Repo, d digest.Digest) bool {
	parts, subject, err := s.state.ReferencesOf(repo, d)
	return err != nil || (subject != "" && slices.Contains(parts, v1.DescriptorEmptyJSON.Digest))
}

func hasSigstoreAnnotations(manifest inspect.Manifest) bool {
	for name := range manifest.Annotations {
		if strings.HasPrefix(name, "dev.sigstore.") {
			return true
		}
	}
	return false
}

func documentUnavailable(cause error) error {
	return &model.UnavailableError{Reason: "the attached document can't be read right now; try again", Err: cause}
}

func refuseResult(reason string) error {
	return refuse(Forbidden,
		"the scan permission only allows SBOMs and reports; this attachment needs the push permission, because %s", reason)
}

// resultsOf returns an author's attachments of an image that have the form of a scan's result, oldest first. It
// returns the errors of Inspection.Err.
func resultsOf(inspection *inspect.Inspection, image digest.Digest, author string) ([]ScanResult, error) {
	var referrers []digest.Digest
	err := inspection.Referrers(image, fsm.ReferrerQuery{SkipBuilds: true}, func(referrer oci.Descriptor) bool {
		referrers = append(referrers, referrer.Digest)
		return true
	})
	if err != nil {
		return nil, err
	}

	var results []ScanResult
	for _, d := range referrers {
		info, err := inspection.Stat(d)
		if err := IgnoreUnknown(err); err != nil {
			return nil, err
		}
		if info.By != author {
			continue
		}

		// A result is only ever replaced or reused, so it is safe to leave out one that can't be read.
		manifest, err := inspection.Manifest(d, maxResultManifest)
		if err == nil && len(manifest.Layers) == 1 && manifest.Subject.Digest == image {
			result := ScanResult{ManifestInfo: info, Document: manifest.Layers[0], Annotations: manifest.Annotations}
			results = append(results, result)
		}
	}

	slices.SortStableFunc(results, func(a, b ScanResult) int { return a.written().Compare(b.written()) })
	return results, inspection.Err()
}

// RemoveReplaced removes the scan results of a mirrored image that its upstream has replaced. listed holds the image's
// referrers at the upstream. Nothing is removed until all of them are stored, because the copies don't show whose
// result has replaced which. RemoveReplaced returns the errors of Gate.ProposeContent.
func (s *Scans) RemoveReplaced(
	ctx context.Context, upstream propose.Caller, image Reference, listed []digest.Digest,
) error {
	results, err := resultsOf(s.inspector.Inspect(ctx, image.Repo), image.Digest, upstream.Name)
	if err != nil {
		return ignoreBudget(err)
	}

	isListed := func(result ScanResult) bool { return slices.Contains(listed, result.Digest) }
	isMissing := func(d digest.Digest) bool { return !s.state.IsComplete(image.Repo, d) }
	gone := slices.DeleteFunc(slices.Clone(results), isListed)
	if len(gone) == 0 || slices.ContainsFunc(listed, isMissing) {
		return nil
	}

	for _, result := range results {
		if !isListed(result) {
			continue
		}
		replaced := s.replacedBy(ctx, image.Repo, result, gone)
		if len(replaced) == 0 {
			continue
		}

		body, err := s.state.ManifestBody(image.Repo, result.Digest)
		if err != nil {
			return err
		}

		put := fsm.PutManifest{Repo: image.Repo, Digest: result.Digest, MediaType: result.MediaType, Body: body}
		if _, err := s.gate.ProposeContent(ctx, upstream, fsm.Attach{Put: put, Replaces: replaced}); err != nil {
			return err
		}
	}
	return nil
}
