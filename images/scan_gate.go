package images

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/images/report"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

const (
	// gateTimeout limits the wait for the documents of one image.
	gateTimeout = 30 * time.Second
	// maxNamedFindings is how many findings a refusal or an event names.
	maxNamedFindings = 5
)

// Authors knows what the account that had a name at some time may do now. Package api/access/httpguard implements it.
type Authors interface {
	// IsAdministrator reports whether the account administers the registry.
	IsAdministrator(name string, at time.Time) bool
	// IsScanner reports whether the account may scan a repository, but not push to it. If independent is set, an
	// administrator must have granted that permission, and the account must not be a team's robot.
	IsScanner(name string, at time.Time, repo oci.Repo, independent bool) bool
	// ScansForAdministrators is like IsScanner with independent, but ignores what owners have granted to the account.
	ScansForAdministrators(name string, repo oci.Repo) bool
	// IsActive reports whether the account still exists, and is neither disabled nor expired.
	IsActive(name string, at time.Time) bool
	// MayBeTrusted reports whether an account exists that a gate of the namespace may name. A team's robot qualifies
	// only for the gates that its owners manage, because they choose its name and hold its secret.
	MayBeTrusted(name string, namespace pattern.Namespace) bool
}

// UseAuthors completes Scans, and must be called before the first request. It is separate from New because the
// implementation of Authors itself depends on Images.
func (s *Scans) UseAuthors(authors Authors) { s.authors.Store(&authors) }

// newTrust returns the trust of a gate that takes the word of the administrators, of its scanners, and of further
// names.
func (s *Scans) newTrust(
	isScanner func(*report.Attached) bool, namespace pattern.Namespace, also []string,
) *report.Trust {
	authors := *s.authors.Load()
	isAuthor := func(vex *report.Attached) bool {
		isNamed := slices.Contains(also, vex.By) && authors.MayBeTrusted(vex.By, namespace)
		if isNamed && authors.IsActive(vex.By, vex.Pushed) {
			return true
		}
		return isScanner(vex) || authors.IsAdministrator(vex.By, vex.Pushed)
	}
	return &report.Trust{Scanner: isScanner, Author: isAuthor, Also: also, Namespace: namespace}
}

// TrustOf returns the trust for the caller's own `pier scan run --fail-on`. The allowlists of teams count, unless the
// caller is an administrator or the administrators' scanner.
func (s *Scans) TrustOf(caller propose.Caller, repo oci.Repo, also []string) *report.Trust {
	authors := *s.authors.Load()

	namespace := pattern.Namespace(repo)
	if !caller.Permissions.IsTenant() || authors.ScansForAdministrators(caller.Name, repo) {
		namespace = ""
	}

	isOwn := func(document *report.Attached) bool { return document.By == caller.Name }
	return s.newTrust(isOwn, namespace, also)
}

// checkTags returns a *ScanGateError if a gate reserves one of the change's tags for scanned images, and the image
// doesn't qualify. It returns model.ErrUnavailable if a report can't be read now.
func (s *Scans) checkTags(ctx context.Context, change fsm.RestoreManifest, gates []fsm.ScanGate) error {
	repo := change.Repo
	d := change.Digest
	tags := change.Tags

	for _, gate := range gates {
		// Repeating a push changes nothing, and must not fail because the scan has aged since.
		moved := slices.IndexFunc(tags, func(tag oci.Tag) bool {
			current, _ := s.state.ResolveTag(repo, tag)
			return current != d && gate.Protects(tag)
		})
		if moved < 0 {
			continue
		}

		if err := s.checkImage(ctx, repo, Reference{Repo: repo, Tag: tags[moved], Digest: d}, gate); err != nil {
			return err
		}
	}
	return nil
}

// checkImage checks an image that is stored in repo against one gate of image.Repo. The names differ during a rename.
func (s *Scans) checkImage(ctx context.Context, repo oci.Repo, image Reference, gate fsm.ScanGate) error {
	ctx = inspect.WithBudget(ctx)
	inspection := s.inspector.Inspect(ctx, repo)
	if inspection.IsArtifact(image.Digest) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, gateTimeout)
	defer cancel()

	authors := *s.authors.Load()
	isScanner := func(scan *report.Attached) bool {
		return authors.IsScanner(scan.By, scan.Pushed, image.Repo, gate.Namespace == "")
	}

	trust := s.newTrust(isScanner, gate.Namespace, gate.Trusted)
	trust.RulesOf = image.Repo
	trust.MaxAge = gate.Age()

	platforms, done := s.reports.Platforms(ctx, report.Selection{Repo: repo, Image: image.Digest, Trust: trust})
	defer done()

	if err := ignoreBudget(inspection.Err()); err != nil {
		return err
	}

	refusal := &ScanGateError{Image: image, Gate: gate, stored: repo}
	refusal.isMirrored = s.gate.mirrors().UpstreamOf(repo) != nil
	threshold := report.Threshold{FailOn: gate.FailOn, Fixable: gate.Fixable, AllowUnknown: gate.AllowUnknown}
	summary := report.Combine(platforms)

	var rejected []string
	for _, finding := range summary.Findings {
		if threshold.Rejects(finding.Severity, finding.Fixed != "") {
			rejected = append(rejected, finding.ID)
		}
	}
	refusal.nameFindings(rejected)

	if summary.IsPending() && !summary.Truncated {
		reason := fmt.Sprintf("the attachment %s can't be read right now; try again", refusal.nameOf(summary.Pending[0]))
		return &model.UnavailableError{Reason: reason, Err: report.ErrPending}
	}
	if len(refusal.Findings) > 0 {
		return refusal
	}

	for _, platform := range platforms {
		_, caveats := platform.Verdict()
		refusal.Caveats = threshold.Obstacles(caveats)
		if len(refusal.Caveats) > 0 {
			refusal.advise(platform, inspection.HasLayers(platform.Digest, inspect.MaxDecoded))
			return refusal
		}
	}
	return nil
}

// checkAllTags checks the tags of a repository against the gates of its new name. It does so even if the same gates
// apply to the old name, because an allowlist may not.
func (s *Scans) checkAllTags(ctx context.Context, repo, newName oci.Repo) error {
	gates, err := s.state.ScanGates(newName)
	if err != nil {
		return err
	}

	for _, gate := range gates {
		for image, err := range s.state.AllTaggedImages(repo, "", gate.Protects) {
			if err != nil {
				return err
			}
			if err := s.checkImage(ctx, repo, Reference{Repo: newName, Tag: image.Tag, Digest: image.Digest}, gate); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkKeepsEvidence keeps a tenant from removing an attachment that an administrators' gate relies on, such as a
// report with findings, or the withdrawal of a VEX statement.
func (s *Scans) checkKeepsEvidence(repo oci.Repo, d digest.Digest) error {
	gates, err := s.state.ScanGates(repo)
	gates = slices.DeleteFunc(gates, func(gate fsm.ScanGate) bool { return gate.Namespace != "" })
	if len(gates) == 0 {
		return err
	}

	info, err := s.state.StatManifest(repo, d)
	if err != nil {
		return IgnoreUnknown(err)
	}

	_, subject, err := s.state.ReferencesOf(repo, d)
	if err != nil || subject == "" {
		return IgnoreUnknown(err)
	}

	authors := *s.authors.Load()
	isTrustedByAll := authors.IsAdministrator(info.By, info.Created) || authors.ScansForAdministrators(info.By, repo)

	for _, gate := range gates {
		if isTrustedByAll || slices.Contains(gate.Trusted, info.By) {
			return refuse(Forbidden, "the policy %s relies on the attachments of %s; ask an administrator to remove this one",
				gate.Pattern, info.By)
		}
	}
	return nil
}
