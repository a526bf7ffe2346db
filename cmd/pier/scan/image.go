package scan

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/images/report"
	"pier/images/transfer"
	"pier/internal/model"
	"pier/internal/units"
)

const (
	// sbomLifetime is the age at which an SBOM is made again, because newer scanners recognize more packages.
	sbomLifetime = 30 * 24 * time.Hour
	// annotationProducer holds the tool that a report itself names, if any.
	annotationProducer = "pier.scan.producer"
)

// mediaTypes maps the format of a report to its media type.
var mediaTypes = map[string]string{
	"CycloneDX":  "application/vnd.cyclonedx+json",
	"SARIF":      "application/sarif+json",
	"Grype JSON": "application/vnd.grype.report+json",
	"Trivy JSON": "application/vnd.trivy.report+json",
}

// output is what a scanner has produced for one digest.
type output struct {
	report   scanned
	fromSBOM bool
	newSBOM  *client.ScanResult // This is nil if the earlier SBOM stays.
	failure  error              // If this is set, the scanner has failed, and the other fields are empty.
}

// scanImage scans an image once, and attaches the results to each of its copies, which are in different repositories.
// It returns an error only if there is no point in going on to other images.
func (r *runner) scanImage(ctx context.Context, copies []client.ScanTarget) error {
	var shared *output
	var began time.Time // when the scan for the shared output began, which dates all its results

	for _, target := range copies {
		if r.DryRun {
			r.OnResult(resultFor(target, Due))
			continue
		}

		var err error
		if shared == nil || r.lacksSBOM(target, shared) {
			began = time.Now()
			shared, err = r.produce(ctx, target)
		}
		if err == nil {
			err = r.publish(ctx, target, shared, began)
		}
		if err == nil {
			continue
		}

		if err := r.fail(ctx, target, err, began); err != nil {
			return err
		}
	}

	return ctx.Err()
}

// lacksSBOM reports whether a target needs an SBOM that the successful scan of another copy hasn't made.
func (r *runner) lacksSBOM(target client.ScanTarget, out *output) bool {
	return r.Scanner.inventory != nil && target.SBOM == nil && out.newSBOM == nil && out.failure == nil
}

// produce runs the scanner on the image's SBOM, or else on its layers. It returns an error if the image can't be
// downloaded from the target's repository.
func (r *runner) produce(ctx context.Context, target client.ScanTarget) (*output, error) {
	timedOut := fmt.Errorf("didn't finish within %s (see --timeout)", units.FormatDuration(r.Timeout))
	ctx, cancel := context.WithTimeoutCause(ctx, r.Timeout, timedOut)
	defer cancel()

	dir, err := newWorkDir()
	if err != nil {
		return nil, fmt.Errorf("create a temporary directory (see TMPDIR): %w", err)
	}
	defer dir.remove(r.Warn)

	j := job{Scanner: r.Scanner, digest: target.Digest, dir: dir.Name()}
	j.onLog = func(log string) { r.passOnWarnings(target, log) }

	hasReusableSBOM := target.SBOM != nil && target.SBOM.Annotations[model.AnnotationScanReusable] == "true"
	if hasReusableSBOM && j.scanSBOM != nil {
		found, err := r.scanStoredSBOM(ctx, j, target)
		if err == nil {
			return &output{report: found, fromSBOM: true}, nil
		}
		if ctx.Err() != nil || target.OnlySBOM {
			return &output{failure: err}, nil
		}

		// The SBOM may be lost, or unreadable for this version of the scanner. Any other fault will occur again.
		target.SBOM = nil
	}

	return r.scanLayers(ctx, j, target)
}

func (r *runner) scanStoredSBOM(ctx context.Context, j job, target client.ScanTarget) (scanned, error) {
	content, _, err := r.api.ScanBlob(ctx, target.Repository, digest.Digest(target.SBOM.Blob))
	if err != nil {
		return scanned{}, err
	}
	defer func() { _ = content.Close() }()

	sbom, err := io.ReadAll(io.LimitReader(content, report.MaxSize))
	if err != nil {
		return scanned{}, err
	}
	if digest.FromBytes(sbom).String() != target.SBOM.Blob {
		return scanned{}, transfer.ErrWrongBytes
	}

	if err := os.WriteFile(j.sbom(), sbom, 0o600); err != nil {
		return scanned{}, err
	}
	return j.scan(ctx, j.scanSBOM)
}

func (r *runner) scanLayers(ctx context.Context, j job, target client.ScanTarget) (*output, error) {
	err := transfer.WriteLayout(ctx, storedContent{r.api}, target.Repository, digest.Digest(target.Digest), j.layout())
	if errors.Is(err, fs.ErrNotExist) && r.isGone(ctx, target) {
		return nil, errGone
	}
	if err != nil {
		return nil, fmt.Errorf("download the image: %w", err)
	}

	found, err := j.scan(ctx, j.scanLayout)
	out := &output{report: found, failure: err}
	if !r.lacksSBOM(target, out) {
		return out, nil
	}

	sbom, reusable, err := j.makeSBOM(ctx, found)
	if err != nil {
		r.Warn(fmt.Sprintf("%s@%s gets no SBOM, so its next scan reads the layers again: %s: %v",
			target.Repository, target.Digest, j.Name, privateReason(err)))
		return out, nil
	}

	out.newSBOM = &client.ScanResult{
		Role:        model.ScanSBOM,
		MediaType:   mediaTypes["CycloneDX"],
		Document:    sbom,
		Annotations: map[string]string{model.AnnotationScanReusable: strconv.FormatBool(reusable)},
	}
	return out, nil
}

var errGone = errors.New("the image is no longer stored")

// isGone reports whether the registry no longer offers an image for scanning.
func (r *runner) isGone(ctx context.Context, target client.ScanTarget) bool {
	_, err := r.lookUp(ctx, keyOf(target))
	return errors.Is(err, errGone)
}

// lookUp returns the current state of an image, or errGone.
func (r *runner) lookUp(ctx context.Context, image imageKey) (client.ScanTarget, error) {
	request := client.ScanTargetsRequest{Tool: r.Scanner.Name, Pattern: image.repository, Reference: image.digest}

	page, err := call(ctx, r.api, client.ListScanTargets, request)
	switch {
	case err != nil && client.StatusOf(err) != http.StatusNotFound:
		return client.ScanTarget{}, err
	case len(page.Targets) == 0:
		return client.ScanTarget{}, errGone
	}
	return page.Targets[0], nil
}

// publish attaches a scanner's output to an image, and reports the result. It returns the scanner's failure, if any.
func (r *runner) publish(ctx context.Context, target client.ScanTarget, out *output, began time.Time) error {
	if out.failure != nil {
		return out.failure
	}
	if err := r.checkSameTool(target.Report, out.report.ToolName); err != nil {
		return err
	}

	// The SBOM goes first, because it can show that a report without findings proves nothing.
	if out.newSBOM != nil {
		sbom := *out.newSBOM
		sbom.Began = began
		if _, err := r.attach(ctx, target, sbom); err != nil {
			r.Warn(fmt.Sprintf("attach the SBOM to %s@%s: %v", target.Repository, target.Digest, err))
		}
	}

	attachment, err := r.attach(ctx, target, client.ScanResult{
		Role:        model.ScanReport,
		MediaType:   mediaTypes[out.report.Format],
		Document:    out.report.data,
		Began:       began,
		Annotations: map[string]string{annotationProducer: out.report.ToolName},
	})
	if err != nil {
		return fmt.Errorf("attach the report: %w", err)
	}

	result := resultFor(target, Scanned)
	result.FromSBOM = out.fromSBOM
	r.report(ctx, result, target, attachment.String())
	return nil
}

// checkSameTool keeps commands that run different tools from replacing each other's reports, just because the user has
// named neither. The earlier report may be nil.
func (r *runner) checkSameTool(earlier *client.ScanAttachment, tool string) error {
	if r.Scanner.Name != UnnamedCommand || earlier == nil || tool == "" {
		return nil
	}

	if other := earlier.Annotations[annotationProducer]; other != "" && other != tool {
		return fmt.Errorf("the report of %q would replace that of %q; give each command its own --name", tool, other)
	}
	return nil
}

// report passes on a result with the findings of an attached report. Builds that share a platform can have different
// VEX statements, so a gate gets one result for each different count.
func (r *runner) report(ctx context.Context, result Result, target client.ScanTarget, attachment string) {
	images := target.Images
	if len(images) == 0 {
		images = []string{""} // The image has no tag.
	}
	if !r.Gate {
		images = images[:1]
	}

	var results []Result
	for _, image := range images {
		counted := r.withCounts(ctx, result, image, attachment)
		if ctx.Err() != nil {
			return
		}

		isSame := func(other Result) bool { return reflect.DeepEqual(other, counted) }
		if !slices.ContainsFunc(results, isSame) {
			results = append(results, counted)
			r.OnResult(counted)
		}
	}
}

// withCounts adds the findings that an attached report has for an image to a result, or turns the result into a
// failure.
func (r *runner) withCounts(ctx context.Context, result Result, image, attachment string) Result {
	request := client.ScanCountsRequest{Repository: result.Repository, Digest: result.Digest, Report: attachment}
	request.Image = image
	request.Trust = strings.Join(r.Trust, " ")

	findings, err := call(ctx, r.api, client.CountScanFindings, request)
	if err == nil && findings.Counts == nil {
		// A parallel job with the same account may have replaced the report.
		latest, _ := r.lookUp(ctx, imageKey{result.Repository, result.Digest})
		if latest.Report != nil && latest.Report.Manifest != attachment {
			return r.withCounts(ctx, result, image, latest.Report.Manifest)
		}
		err = report.ErrNoScan
	}
	if err == nil && r.Gate && findings.Gate == nil {
		err = errors.New("the node's response has no counts for --fail-on; check the node's version")
	}
	if err != nil {
		result.Status = Failed
		result.Error = "the report is attached, but its findings can't be counted: " + err.Error()
		result.NoQuorum = errors.Is(err, model.ErrNoQuorum)
		return result
	}

	result.Findings = findings.Counts
	if r.Gate {
		result.Findings = findings.Gate
	}
	return result
}

// fail reports a failed scan, and records it in the registry. It returns an error if the registry is unusable.
func (r *runner) fail(ctx context.Context, target client.ScanTarget, cause error, began time.Time) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if errors.Is(cause, errGone) || client.StatusOf(cause) == http.StatusNotFound {
		r.OnResult(resultFor(target, Gone))
		return nil
	}

	result := resultFor(target, Failed)
	result.Error = privateReason(cause)
	result.NoQuorum = errors.Is(cause, model.ErrNoQuorum)
	r.OnResult(result)

	_, err := r.attach(ctx, target, client.ScanResult{
		Role:        model.ScanFailure,
		Began:       began,
		Annotations: map[string]string{model.AnnotationScanError: publicReason(cause)},
	})
	if affectsAllImages(err) {
		return fmt.Errorf("the registry accepts no results, so scanning has stopped: %w", err)
	}
	if err != nil {
		r.Warn(fmt.Sprintf("record the failure in %s: %v", target.Repository, err))
	}
	return nil
}

// publicReason describes a failure to everyone who may pull the image. Unlike privateReason, it leaves out what the
// scanner has printed.
func publicReason(err error) string { return fmt.Sprintf("%.500s", err) }

func (r *runner) attach(ctx context.Context, t client.ScanTarget, result client.ScanResult) (digest.Digest, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	result.Tool = r.Scanner.Name
	return r.api.AttachScanResult(ctx, t, result)
}

// storedContent reads an image without counting as a pull, and without fetching from an upstream.
type storedContent struct{ api *client.Client }

func (s storedContent) ReadManifest(ctx context.Context, repo string, d digest.Digest) (string, []byte, error) {
	return s.api.ScanManifest(ctx, repo, d)
}

func (s storedContent) PullBlob(ctx context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error) {
	return s.api.ScanBlob(ctx, repo, d)
}
