package admin

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/images/report"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// scanTargets tells scanners which images there are to scan.
type scanTargets struct {
	state  *fsm.State
	scans  *images.Scans
	leases *images.Leases
}

func (st scanTargets) routes() []route {
	return []route{callRoute(client.ListScanTargets, latest(st.list))}
}

func (st scanTargets) list(
	ctx context.Context, s *httpguard.Session, in client.ScanTargetsRequest,
) (client.ScanTargets, error) {
	selected, err := st.checkRequest(s, in)
	if err != nil {
		return client.ScanTargets{}, err
	}

	if in.InUse && !s.SeesInUse() {
		return client.ScanTargets{}, httpguard.ErrLogin
	}

	dependsOnPulls := in.Reference == "" && in.Tag == "" && !in.InUse && !in.SkipUntagged && !in.OnlyUntagged
	if dependsOnPulls && in.After == "" {
		if err := awaitRecentPulls(ctx, s, st.leases); err != nil {
			return client.ScanTargets{}, err
		}
	}

	query := images.TargetQuery{
		Author:       s.Caller().Name,
		Tool:         in.Tool,
		OnlyInUse:    in.InUse,
		IgnoreUse:    !s.SeesInUse(),
		TagPattern:   in.Tag,
		SkipUntagged: in.SkipUntagged,
		OnlyUntagged: in.OnlyUntagged,
	}
	page, err := st.scans.NewTargetPage(query)
	if err != nil {
		return client.ScanTargets{}, err
	}

	if in.Reference != "" {
		err = addNamedTarget(ctx, page, oci.Repo(selected), in.Reference)
	} else {
		err = addMatchingTargets(ctx, s, page, selected, in.After)
	}
	if err != nil {
		return client.ScanTargets{}, err
	}

	return client.ScanTargets{
		Targets:   convertAll(page.Targets, clientScanTarget),
		NotStored: page.NotStored,
		Now:       time.Now().UTC(),
		Next:      page.Next,
	}, nil
}

// pullsTimeout limits the wait for the nodes' latest pulls. A node that is too slow reports them within a minute.
const pullsTimeout = time.Second

// awaitRecentPulls brings the pulls of the last moments into this node's state, because each of them may have made an
// image live.
func awaitRecentPulls(ctx context.Context, s *httpguard.Session, leases *images.Leases) error {
	if s.Stale != nil {
		return nil
	}

	briefly, cancel := context.WithTimeout(ctx, pullsTimeout)
	defer cancel()

	_, _ = leases.GatherPulls(briefly) // A search must also work while a node is down, or the disks are full.
	return s.Wait(ctx, propose.LatestOrStale)
}

// checkRequest returns the request's pattern. It refuses a request that could only get an empty list, which a scanner
// would mistake for having nothing to do.
func (st scanTargets) checkRequest(s *httpguard.Session, in client.ScanTargetsRequest) (pattern.Pattern, error) {
	selected, err := httpguard.ParsePattern(in.Pattern)
	if err != nil {
		return "", err
	}

	if in.Tag != "" {
		if err := pattern.CheckTag(in.Tag); err != nil {
			return "", invalid(err)
		}
	}

	isOneRepository := selected.IsLiteral()
	switch {
	case in.Tool == "":
		return "", invalidf("tool is missing; name the scanner, such as grype")
	case in.Reference != "" && !isOneRepository:
		return "", invalidf("a tag or a digest needs the name of one repository, not a pattern")
	case !s.MayScanAny() || (isOneRepository && !s.MayScan(oci.Repo(selected))):
		return "", apierr.New(403, apierr.Denied,
			"scanning %s needs the scan or push permission; `pier access grant NAME scan '%[1]s'` grants it", selected)
	case isOneRepository:
		_, err = st.state.RepoInfo(oci.Repo(selected))
	}
	return selected, err
}

func addNamedTarget(ctx context.Context, page *images.TargetPage, repo oci.Repo, reference string) error {
	image := images.Reference{Repo: repo}

	var err error
	if strings.Contains(reference, ":") {
		image.Digest, err = oci.ParseDigest(reference)
	} else {
		image.Tag, err = oci.ParseTag(reference)
	}
	if err != nil {
		return err
	}

	return page.Image(ctx, image)
}

func addMatchingTargets(
	ctx context.Context, s *httpguard.Session, page *images.TargetPage, selected pattern.Pattern, after string,
) error {
	// Finish the repository in which the previous page ended.
	name, position, isUnfinished := strings.Cut(after, "@")
	if isUnfinished && selected.Match(name) && s.MayScan(oci.Repo(name)) {
		more, err := page.Repository(ctx, oci.Repo(name), digest.Digest(position))
		if err != nil || !more {
			return err
		}
	}

	return s.EachRepository(ctx, string(selected), name, func(repo oci.Repo) (bool, error) {
		if !s.MayScan(repo) {
			return true, nil
		}
		return page.Repository(ctx, repo, "")
	})
}

func clientScanTarget(target images.ScanTarget) client.ScanTarget {
	attachment := func(role string) *client.ScanAttachment {
		result, ok := target.Results[role]
		if !ok {
			return nil
		}

		return &client.ScanAttachment{
			Manifest:    result.Digest.String(),
			Blob:        result.Document.Digest.String(),
			MediaType:   result.Document.MediaType,
			Pushed:      result.Created,
			Annotations: result.Annotations,
		}
	}

	return client.ScanTarget{
		Repository: string(target.Repo),
		Digest:     target.Digest.String(),
		MediaType:  target.MediaType,
		Size:       target.Size,
		Tags:       toStrings(target.Tags),
		Images:     toStrings(target.Images),
		Platform:   target.Platform,
		InUse:      target.InUse,
		Pulled:     target.IsPulled,
		Gated:      target.IsGated,
		OnlySBOM:   target.OnlySBOM,
		Expiring:   target.Expiring,
		SBOM:       attachment(model.ScanSBOM),
		Report:     attachment(model.ScanReport),
		Failure:    attachment(model.ScanFailure),
	}
}

// countTimeout limits the wait for the documents of one image.
const countTimeout = 30 * time.Second

func (f Finder) countScan(
	ctx context.Context, s *httpguard.Session, in client.ScanCountsRequest,
) (client.ScanFindings, error) {
	platform, err := resolveImage(f.images.Catalog, s, client.ImageRequest{Repository: in.Repository, Digest: in.Digest})
	if err != nil {
		return client.ScanFindings{}, err
	}

	named := client.ImageRequest{Repository: in.Repository, Digest: cmp.Or(in.Image, in.Digest)}
	image, err := resolveImage(f.images.Catalog, s, named)
	if err != nil {
		return client.ScanFindings{}, err
	}

	ctx = inspect.WithBudget(ctx)
	repo := oci.Repo(in.Repository)
	trust := f.images.Scans.TrustOf(s.Who(), repo, strings.Fields(in.Trust))

	// The refusal reveals whether an account exists, so anonymous callers don't get it.
	if s.Caller().Name != "" {
		if err := f.images.Scans.CheckTrusted(trust.Namespace, trust.Also, nil); err != nil {
			return client.ScanFindings{}, err
		}
	}

	scan := report.Scan{Repo: repo, Image: image, Platform: platform, Attachment: digest.Digest(in.Report)}
	shown, shownErr := f.scanCounts(ctx, scan, nil)
	gated, gatedErr := f.scanCounts(ctx, scan, trust)

	err = cmp.Or(shownErr, gatedErr)
	switch {
	case errors.Is(err, report.ErrNoScan):
		return client.ScanFindings{}, nil
	case err != nil:
		const reason = "a document that is attached to the image can't be read right now; try again"
		return client.ScanFindings{}, &model.UnavailableError{Reason: reason, Err: err}
	}

	return client.ScanFindings{Counts: shown, Gate: gated}, nil
}

func (f Finder) scanCounts(ctx context.Context, scan report.Scan, trust *report.Trust) (*client.ScanCounts, error) {
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()

	summary, done, err := f.images.Reports.SummarizeScan(ctx, scan, trust)
	if err != nil {
		return nil, err
	}
	defer done()

	verdict, caveats := summary.Verdict()
	counts := &client.ScanCounts{
		Verdict:   string(verdict),
		Reasons:   toStrings(caveats),
		Critical:  summary.Counts[report.Critical],
		High:      summary.Counts[report.High],
		Medium:    summary.Counts[report.Medium],
		Low:       summary.Counts[report.Low],
		Unknown:   summary.Counts[report.Unknown],
		Dismissed: len(summary.Dismissed),
		Ignored:   summary.Ignored,
		Fixable:   map[string]int{},
	}

	for _, finding := range summary.Findings {
		if finding.Fixed != "" {
			counts.Fixable[finding.Severity.String()]++
		}
	}
	return counts, nil
}
