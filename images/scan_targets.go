package images

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

const (
	// A page of targets ends once it has maxPageTargets entries, after maxPageManifests have been examined, or after
	// maxPageTime.
	maxPageTargets   = 200
	maxPageManifests = 5000
	maxPageTime      = 2 * time.Second
	// hiddenDigits is how many digits of a digest TargetPage.Next leaves out.
	hiddenDigits = 32
	// maxTargetTags is how many tags are listed for one target.
	maxTargetTags = 10
	// maxTargetImages is how many images are listed for one target.
	maxTargetImages = 1000
)

// ScanTarget is a container image for one platform, whose layers are all stored.
type ScanTarget struct {
	fsm.ManifestInfo
	Repo oci.Repo
	// Tags holds a few of the tags that lead to the image, directly or through an index.
	Tags []oci.Tag
	// Images holds the selected images that the target is, or is a platform of. Each can have its own VEX statements.
	Images []digest.Digest
	// Platform is empty unless an index names the image's platform.
	Platform string
	InUse    bool
	// IsPulled reports that only a pull makes the image live.
	IsPulled bool
	// IsGated reports that the repository has a release gate.
	IsGated bool
	// Results maps each role, such as model.ScanReport, to the latest result of the query's author and tool.
	Results map[string]ScanResult
	// OnlySBOM reports that the layers are missing, so that the SBOM has to be scanned.
	OnlySBOM bool
	// Expiring reports that the latest report should be renewed before a policy makes it outdated.
	Expiring bool
}

// TargetQuery says who is about to scan, and with which tool.
type TargetQuery struct {
	Author, Tool string
	// OnlyInUse leaves out the images that no in-use list names.
	OnlyInUse bool
	// IgnoreUse treats all images as unused, for a client that may not learn which are in use.
	IgnoreUse bool
	// TagPattern, unless it is empty, leaves out the images to which no matching tag leads.
	TagPattern string
	// SkipUntagged leaves out the images that have no tag and aren't in use. OnlyUntagged selects those of them that are
	// under a gate.
	SkipUntagged, OnlyUntagged bool
}

// TargetPage collects one page of scan targets. Call Repository until the page is full, or Image once, and then read
// the fields. The caller must check permissions. A TargetPage is not safe for concurrent use.
type TargetPage struct {
	Targets []ScanTarget
	// NotStored counts the images that were left out because their manifests or some of their layers aren't stored, or
	// because they are too large to inspect.
	NotStored int
	// Next is empty unless the page is full. It is then a position as REPOSITORY@DIGEST, or the name of the last
	// repository if that is finished.
	Next string

	scans    *Scans
	query    TargetQuery
	lists    []InUseList
	live     Liveness      // of the current repository
	isGated  bool          // whether the current repository has a release gate
	rules    fsm.ScanRules // of the current repository, with the shortest age that one of its gates allows
	examined int
	began    time.Time
}

// NewTargetPage returns an empty page. It returns the errors of InUseLists.
func (s *Scans) NewTargetPage(query TargetQuery) (*TargetPage, error) {
	lists, err := InUseLists(s.state)
	if err != nil {
		return nil, err
	}
	if query.IgnoreUse {
		lists = nil
	}
	return &TargetPage{scans: s, query: query, lists: lists, began: time.Now()}, nil
}

// Repository adds the live images of a repository, starting after a digest, which may be empty. Under a release gate it
// adds all untagged ones, because they need a scan before they can get a tag.
//
// Repository reports whether the page can take more. It fails if ctx ends or the state can't be read.
func (p *TargetPage) Repository(ctx context.Context, repo oci.Repo, after digest.Digest) (bool, error) {
	if err := p.enter(repo); err != nil {
		return false, err
	}

	isExcluded := p.scans.gate.mirrors().CheckPull(repo) != nil
	hasNoTargets := (p.query.OnlyInUse && len(p.live.listed) == 0) || (p.query.OnlyUntagged && !p.isGated)
	if isExcluded || hasNoTargets {
		return true, nil
	}

	for d, err := range p.scans.state.ManifestsAfter(repo, after) {
		if err != nil {
			return false, err
		}
		if err := ctx.Err(); err != nil {
			return false, err
		}

		if err := p.add(p.scans.inspector.Inspect(ctx, repo), repo, d, ""); err != nil {
			return false, err
		}

		if p.isFull() {
			// The whole digest would let the scanner pull a deleted image.
			p.Next = string(repo) + "@" + string(d[:len(d)-hiddenDigits]) + strings.Repeat("f", hiddenDigits)
			return false, nil
		}
	}

	if p.isFull() {
		p.Next = string(repo)
	}
	return p.Next == "", nil
}

// enter looks up which images of a repository are live, and its rules about scans.
func (p *TargetPage) enter(repo oci.Repo) error {
	gates, err := p.scans.state.ScanGates(repo)
	if err != nil {
		return err
	}
	p.isGated = len(gates) > 0

	p.rules, err = p.scans.state.ScanRules(repo)
	if err != nil {
		return err
	}

	for _, gate := range gates {
		p.rules.MaxAge = min(p.rules.MaxAge, gate.Age())
	}

	p.live, err = LivenessIn(p.scans.state, p.scans.inspector, p.lists, repo)
	return err
}

func (p *TargetPage) isFull() bool {
	return len(p.Targets) >= maxPageTargets || p.examined >= maxPageManifests || time.Since(p.began) > maxPageTime
}

// Image adds one image, or the stored platforms of an index, even without a tag. It returns fsm.ErrManifestUnknown if
// the image isn't stored, and the errors of Mirrors.CheckPull.
func (p *TargetPage) Image(ctx context.Context, ref Reference) error {
	state := p.scans.state
	if err := p.scans.gate.mirrors().CheckPull(ref.Repo); err != nil {
		return err
	}
	if err := p.enter(ref.Repo); err != nil {
		return err
	}

	if ref.Tag != "" {
		d, err := state.ResolveTag(ref.Repo, ref.Tag)
		if err != nil {
			return err
		}
		ref.Digest = d
	}
	if _, err := state.StatManifest(ref.Repo, ref.Digest); err != nil {
		return err
	}

	inspection := p.scans.inspector.Inspect(ctx, ref.Repo)
	members, err := inspection.Members(ref.Digest)
	if err != nil && len(members) == 0 {
		p.NotStored++
		return nil
	}

	digests := []digest.Digest{ref.Digest}
	for _, member := range members {
		if !slices.Contains(digests, member.Digest) {
			digests = append(digests, member.Digest)
		}
	}

	for _, d := range digests {
		if err := p.add(inspection, ref.Repo, d, ref.Digest); err != nil {
			return err
		}
	}
	return nil
}

// add adds a manifest to the page if it is a target. named is the image that the client has asked for, if any.
func (p *TargetPage) add(inspection *inspect.Inspection, repo oci.Repo, d, named digest.Digest) error {
	p.examined++
	state := p.scans.state

	info, err := state.StatManifest(repo, d)
	if err != nil {
		return IgnoreUnknown(err)
	}

	// Among too many indexes, the one with the tag may be missing, so the image is scanned in any case.
	indexes, err := state.IndexesOf(repo, d, fsm.MaxIndexes)
	mayBeSelected := errors.Is(err, fsm.ErrTooManyIndexes)
	if err != nil && !mayBeSelected {
		return err
	}

	target := ScanTarget{ManifestInfo: info, Repo: repo, IsGated: p.isGated}
	if err := p.findTagsAndUse(&target, indexes); err != nil {
		return err
	}
	if len(target.Tags) == 0 && !target.InUse {
		p.findPull(&target, indexes)
	}
	if named != "" {
		target.Images = []digest.Digest{named}
	}
	if !p.wants(target, named != "") && !mayBeSelected {
		return nil
	}
	if inspect.IsIndex(info.MediaType) {
		p.countMissingPlatforms(inspection, d, named != "")
		return nil
	}
	if inspection.IsArtifact(d) {
		return nil
	}

	target.Platform = platformOf(inspection, d, indexes)
	target.OnlySBOM = !inspection.HasLayers(d, inspect.MaxDecoded)
	target.Results, err = p.latestResults(inspection, d)
	target.Expiring = p.isExpiring(target)

	// An image whose layers were evicted may still be running, and its SBOM can be scanned instead.
	hasNothingToScan := target.OnlySBOM && !p.hasReusableSBOM(target)
	if hasNothingToScan || errors.Is(err, inspect.ErrBudget) {
		p.NotStored++
		return ignoreBudget(err)
	}

	p.Targets = append(p.Targets, target)
	return err
}

// isExpiring reports whether a target's report has reached half of the age that a gate or --max-scan-age allows. The
// other half is the scanner's time to renew it.
func (p *TargetPage) isExpiring(target ScanTarget) bool {
	hasPolicy := p.isGated || p.rules.MaxAge != fsm.DefaultMaxScanAge*time.Hour
	latest, hasReport := target.Results[model.ScanReport]
	return hasPolicy && hasReport && time.Since(latest.Created) >= p.rules.MaxAge/2
}

// wants reports whether the query selects an image.
func (p *TargetPage) wants(target ScanTarget, isNamed bool) bool {
	isTagged := len(target.Tags) > 0

	switch {
	case p.query.TagPattern != "" && !isTagged:
		return false
	case p.query.OnlyInUse && !target.InUse:
		return false
	case target.InUse || isTagged || isNamed:
		return !p.query.OnlyUntagged
	default:
		return (p.isGated || target.IsPulled) && !p.query.SkipUntagged
	}
}

func (p *TargetPage) hasReusableSBOM(target ScanTarget) bool {
	sbom := target.Results[model.ScanSBOM]
	return sbom.Annotations[model.AnnotationScanReusable] == "true" && p.scans.state.IsComplete(target.Repo, sbom.Digest)
}

// countMissingPlatforms counts the platforms of an index that can't be scanned now, but could be pushed or mirrored
// later. Those beyond the limits for one image count as one more. Unless the client has named the index, so do those
// that are nested too deeply to be found from below.
func (p *TargetPage) countMissingPlatforms(inspection *inspect.Inspection, index digest.Digest, isNamed bool) {
	members, err := inspection.Members(index)
	if err != nil {
		p.NotStored++
	}

	for _, member := range members {
		info, err := inspection.Stat(member.Digest)
		isTooDeep := !isNamed && member.Depth() > fsm.BuildDepth
		if err != nil || inspect.IsIndex(info.MediaType) || isTooDeep {
			p.NotStored++
		}
	}
}

// findTagsAndUse sets the Tags, Images and InUse fields of a target that the given indexes contain.
func (p *TargetPage) findTagsAndUse(target *ScanTarget, indexes []digest.Digest) error {
	for _, d := range append([]digest.Digest{target.Digest}, indexes...) {
		isInUse := len(p.live.Of(target.Repo, "", d)) > 0
		target.InUse = target.InUse || isInUse

		tags, err := p.scans.imageTags(target.Repo, d, p.query.TagPattern, maxTargetTags)
		if err != nil {
			return err
		}

		isReported := func(list InUseList) bool { return slices.Contains(list.Digests[target.Repo], d) }
		isSelectedByUse := isInUse && p.query.TagPattern == "" && slices.ContainsFunc(p.lists, isReported)
		isSelectedByTag := len(tags) > 0 && (isInUse || !p.query.OnlyInUse)

		if (isSelectedByUse || isSelectedByTag) && len(target.Images) < maxTargetImages {
			target.Images = append(target.Images, d)
		}

		for _, tag := range tags {
			if len(target.Tags) < maxTargetTags && !slices.Contains(target.Tags, tag) {
				target.Tags = append(target.Tags, tag)
			}
		}
	}
	return nil
}

// findPull sets the IsPulled and Images fields of a target if it, or an index that contains it, has been pulled
// recently. An index is preferred, because its VEX statements apply too.
func (p *TargetPage) findPull(target *ScanTarget, indexes []digest.Digest) {
	images := append(slices.Clone(indexes), target.Digest)
	if i := slices.IndexFunc(images, p.live.isPulled); i >= 0 {
		target.IsPulled = true
		target.Images = []digest.Digest{images[i]}
	}
}

// imageTags returns tags of a manifest that match a pattern, which may be empty, and that aren't those of an
// attachment. It leaves out those that would reveal the digest of an untagged image. It returns fewer than wanted only
// if there are no more.
func (s *Scans) imageTags(repo oci.Repo, d digest.Digest, tagPattern string, wanted int) ([]oci.Tag, error) {
	isExcluded := func(tag oci.Tag) bool {
		isOther := tagPattern != "" && !pattern.MatchTag(string(tag), tagPattern)
		return isOther || inspect.IsAttachmentTag(tag) || s.state.NamesUntagged(repo, tag)
	}

	// An image can have thousands of tags, and the first few are usually enough.
	tags, err := s.state.TagsOf(repo, d, wanted)
	if err == nil && len(tags) == wanted && slices.ContainsFunc(tags, isExcluded) {
		tags, err = s.state.TagsOf(repo, d, math.MaxInt)
	}
	return slices.DeleteFunc(tags, isExcluded), err
}

// platformOf returns the platform under which the first of the indexes lists a target, or "".
func platformOf(inspection *inspect.Inspection, target digest.Digest, indexes []digest.Digest) string {
	if len(indexes) == 0 {
		return ""
	}

	for _, entry := range inspection.ForDisplay().Manifest(indexes[0], inspect.MaxListed).Manifests {
		if entry.Digest == target && entry.Platform.IsKnown() {
			return entry.Platform.String()
		}
	}
	return ""
}

func (p *TargetPage) latestResults(inspection *inspect.Inspection, d digest.Digest) (map[string]ScanResult, error) {
	results, err := resultsOf(inspection, d, p.query.Author)
	if err != nil {
		return nil, err
	}

	latest := make(map[string]ScanResult)
	for _, result := range results {
		if declared := declaredSeries(result.Annotations); declared.tool == p.query.Tool {
			latest[declared.role] = result
		}
	}
	return latest, nil
}
