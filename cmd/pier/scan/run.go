package scan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"pier/api/client"
	"pier/internal/model"
)

// requestTimeout limits each exchange with the registry, other than the download of an image.
const requestTimeout = 5 * time.Minute

// Selector selects the images in the repositories that match Pattern. If Reference is a tag or a digest, it selects
// only that image, and Pattern must name a single repository. Alternatively, TagPattern selects only the images with a
// matching tag.
type Selector struct{ Pattern, Reference, TagPattern string }

// String returns the selector as it is written on the command line.
func (s Selector) String() string {
	switch {
	case s.TagPattern != "":
		return s.Pattern + ":" + s.TagPattern
	case s.Reference == "":
		return s.Pattern
	case strings.Contains(s.Reference, ":"):
		return s.Pattern + "@" + s.Reference
	}
	return s.Pattern + ":" + s.Reference
}

// Options control Run and Follow. All callbacks are required, and are called on the caller's goroutine.
type Options struct {
	Selectors []Selector
	Scanner   Scanner
	// InUse selects only the images on in-use lists.
	InUse bool
	// Every is the age at which a report is renewed, unless a policy needs that sooner.
	// If it is zero, Run scans all selected images.
	Every time.Duration
	// Timeout limits the download and the scan of one image. It must be positive.
	Timeout time.Duration
	// Full reads each image's layers and replaces its SBOM, even if the SBOM could be reused.
	Full bool
	// Gate makes Run also return the findings of the images whose reports aren't due for renewal. It also limits VEX
	// statements to those of administrators, of the caller, and of the authors in Trust. Patterns then leave out
	// untagged images, because an image that was refused or replaced must not fail a pipeline.
	Gate  bool
	Trust []string
	// DryRun makes Run list the images that are due, without scanning them.
	DryRun bool

	OnResult func(Result)
	Warn     func(text string)
}

// Status says what has happened to an image.
type Status string

// These are the values of Result.Status.
const (
	Scanned Status = "scanned"
	Failed  Status = "failed"
	Current Status = "current" // The report is younger than Options.Every.
	Due     Status = "due"     // The image would be scanned if this weren't a dry run.
	Gone    Status = "gone"    // The image was deleted or evicted before its scan had finished.
)

// Result is the outcome for one platform of an image.
type Result struct {
	Repository string   `json:"repository"`
	Tags       []string `json:"tags"`
	Digest     string   `json:"digest"`
	Platform   string   `json:"platform,omitempty"`
	Status     Status   `json:"status"`
	// FromSBOM is true if the scanner has read an earlier SBOM instead of the layers.
	FromSBOM bool `json:"from_sbom,omitempty"`
	// Findings is set for the statuses Scanned and Current, and Error for Failed.
	Findings *client.ScanCounts `json:"findings,omitempty"`
	Error    string             `json:"error,omitempty"`
	// NoQuorum is true if the scan has failed because the cluster has no quorum.
	NoQuorum bool `json:"-"`
}

func resultFor(t client.ScanTarget, status Status) Result {
	return Result{Repository: t.Repository, Tags: t.Tags, Digest: t.Digest, Platform: t.Platform, Status: status}
}

// Skipped describes what a run has selected but not scanned.
type Skipped struct {
	// Current counts the images whose reports are younger than Options.Every.
	Current int
	// NotStored counts the images whose layers the registry doesn't have.
	NotStored int
	// Unmatched lists the selectors that match no container image.
	Unmatched []Selector
}

// runner holds what Run and Follow have in common.
type runner struct {
	Options
	api *client.Client

	warned      map[string]bool // the scanner's warnings that have been shown
	warnedSince time.Time
}

// Run scans the selected images that are due, one at a time. An image that fails doesn't stop the others. Run returns
// an error if the images can't be listed, if the registry stops accepting results, or if ctx ends.
func Run(ctx context.Context, api *client.Client, o Options) (Skipped, error) {
	r := &runner{Options: o, api: api}
	removeAbandonedDirs()

	p := newPlan()
	p.skipUntagged = o.Gate
	for _, selector := range o.Selectors {
		if err := r.list(ctx, selector, p); err != nil {
			return p.Skipped, err
		}
	}

	for _, target := range p.current {
		r.report(ctx, resultFor(target, Current), target, target.Report.Manifest)
		if err := ctx.Err(); err != nil {
			return p.Skipped, err
		}
	}

	for _, copies := range inOrder(p.due) {
		if err := r.scanImage(ctx, copies); err != nil {
			return p.Skipped, err
		}
	}
	return p.Skipped, nil
}

// imageKey identifies an image within the registry.
type imageKey struct{ repository, digest string }

func keyOf(t client.ScanTarget) imageKey { return imageKey{t.Repository, t.Digest} }

// plan collects the images of one or more selectors.
type plan struct {
	Skipped
	due     []client.ScanTarget
	current []client.ScanTarget // This stays empty unless Options.Gate is set.
	listed  map[imageKey]bool

	// These say which untagged images to list; see client.ScanTargetsRequest.
	skipUntagged, onlyUntagged bool
}

func newPlan() *plan { return &plan{listed: map[imageKey]bool{}} }

// addImages adds the images of a target to the entry that an earlier selector has made for the same platform.
func (p *plan) addImages(target client.ScanTarget) {
	for _, targets := range [][]client.ScanTarget{p.due, p.current} {
		for i := range targets {
			if keyOf(targets[i]) == keyOf(target) {
				targets[i].Images = append(targets[i].Images, target.Images...)
			}
		}
	}
}

// list adds a selector's images to a plan.
func (r *runner) list(ctx context.Context, selector Selector, p *plan) error {
	request := client.ScanTargetsRequest{
		Tool:         r.Scanner.Name,
		Pattern:      selector.Pattern,
		Reference:    selector.Reference,
		Tag:          selector.TagPattern,
		InUse:        r.InUse,
		SkipUntagged: p.skipUntagged,
		OnlyUntagged: p.onlyUntagged,
	}

	matches := 0
	for more := true; more; {
		page, err := call(ctx, r.api, client.ListScanTargets, request)
		if err != nil {
			return fmt.Errorf("look up %s: %w", selector, err)
		}

		for _, target := range page.Targets {
			r.classify(target, page.Now, p)
		}
		p.NotStored += page.NotStored
		matches += page.NotStored + len(page.Targets)

		request.After = page.Next
		more = page.Next != ""
	}

	if matches == 0 {
		p.Unmatched = append(p.Unmatched, selector)
	}
	return nil
}

// classify adds an image to a plan, either as due or as current. It forgets an SBOM that has to be renewed.
func (r *runner) classify(target client.ScanTarget, now time.Time, p *plan) {
	if p.listed[keyOf(target)] {
		if r.Gate {
			p.addImages(target)
		}
		return
	}
	p.listed[keyOf(target)] = true

	isYounger := func(a *client.ScanAttachment, age time.Duration) bool {
		return a != nil && max(now.Sub(a.Pushed), 0) < age
	}

	isRenewed := r.Full || !isYounger(target.SBOM, sbomLifetime)
	if isRenewed && !target.OnlySBOM {
		target.SBOM = nil
	}

	// Follow renews the report of an image that isn't live only as often as a release gate needs.
	isLive := !isUntagged(target) || target.Pulled
	isRecent := isYounger(target.Report, r.Every) || (p.onlyUntagged && !isLive && target.Report != nil)
	if target.Failure != nil || target.Expiring || !isRecent {
		p.due = append(p.due, target)
		return
	}

	p.Current++
	if r.Gate {
		p.current = append(p.current, target)
	}
}

// inOrder groups targets by digest, and sorts the groups. Images in use come first, and those that were only pulled
// follow the tagged ones. Those whose last scan failed come last, since they may hang again. Otherwise, the image that
// has waited longest goes first.
func inOrder(targets []client.ScanTarget) [][]client.ScanTarget {
	rank := func(t client.ScanTarget) int {
		switch {
		case t.Failure != nil:
			return 3
		case t.InUse:
			return 0
		case t.Pulled:
			return 2
		}
		return 1
	}

	slices.SortStableFunc(targets, func(a, b client.ScanTarget) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), lastAttempt(a).Compare(lastAttempt(b)))
	})

	var groups [][]client.ScanTarget
	positions := map[string]int{}
	for _, target := range targets {
		position, exists := positions[target.Digest]
		if !exists {
			position = len(groups)
			positions[target.Digest] = position
			groups = append(groups, nil)
		}
		groups[position] = append(groups[position], target)
	}
	return groups
}

// lastAttempt returns when an image's last scan ended, or the zero time if it has never been scanned.
func lastAttempt(t client.ScanTarget) time.Time {
	if last := cmp.Or(t.Failure, t.Report); last != nil {
		return last.Pushed
	}
	return time.Time{}
}

func call[In, Out any](ctx context.Context, api *client.Client, c client.Call[In, Out], request In) (Out, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return c.Do(ctx, api, request)
}

// affectsAllImages reports whether a request has failed because of the registry or the credentials.
func affectsAllImages(err error) bool {
	status := client.StatusOf(err)
	isAboutOneImage := status/100 == 4 && status != http.StatusUnauthorized && !errors.Is(err, model.ErrNoQuorum)
	return err != nil && !isAboutOneImage
}
