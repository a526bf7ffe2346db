package images

import (
	"context"
	"math"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

const (
	// A page of targets ends once it has maxPageTargets entries, or soon after maxPageManifests have been examined.
	maxPageTargets   = 200
	maxPageManifests = 5000
	// maxTargetTags is how many tags are listed for one target.
	maxTargetTags = 10
)

// ScanTarget is a container image for one platform, whose layers are all stored.
type ScanTarget struct {
	fsm.ManifestInfo
	Repo oci.Repo
	// Tags holds a few of the tags that lead to the image, directly or through an index.
	Tags []oci.Tag
	// Platform is empty unless an index names the image's platform.
	Platform string
	InUse    bool
	// Results maps each role, such as model.ScanReport, to the latest result of the query's author and tool.
	Results map[string]ScanResult
	// OnlySBOM reports that the layers are missing, so that the SBOM has to be scanned.
	OnlySBOM bool
}

// TargetQuery says who is about to scan, and with which tool.
type TargetQuery struct {
	Author, Tool string
	// OnlyInUse leaves out the images that no in-use list names.
	OnlyInUse bool
	// TagPattern, unless it is empty, leaves out the images to which no matching tag leads.
	TagPattern string
}

// TargetPage collects one page of scan targets. Call Repository until the page is full, or Image once, and then read
// the fields. The caller must check permissions. A TargetPage is not safe for concurrent use.
type TargetPage struct {
	Targets []ScanTarget
	// NotStored counts the images that were left out because their manifests or some of their layers aren't stored.
	NotStored int
	// Next is empty unless the page is full. It is then the last target as REPOSITORY@DIGEST, or the name of the last
	// repository if that is finished.
	Next string

	scans    *Scans
	query    TargetQuery
	lists    []InUseList
	usage    Usage // of the current repository
	examined int
}

// NewTargetPage returns an empty page. It returns the errors of InUseLists.
func (s *Scans) NewTargetPage(query TargetQuery) (*TargetPage, error) {
	lists, err := InUseLists(s.state)
	if err != nil {
		return nil, err
	}
	return &TargetPage{scans: s, query: query, lists: lists}, nil
}

// Repository adds the images of a repository that are tagged or in use, starting after a digest, which may be empty. It
// reports whether the page can take more. It fails if ctx ends or the state can't be read.
func (p *TargetPage) Repository(ctx context.Context, repo oci.Repo, after digest.Digest) (bool, error) {
	if err := p.enter(repo); err != nil {
		return false, err
	}

	isExcluded := p.scans.gate.mirrors().CheckPull(repo) != nil
	if isExcluded || (p.query.OnlyInUse && len(p.usage.listed) == 0) {
		return true, nil
	}

	for d, err := range p.scans.state.ManifestsAfter(repo, after) {
		if err != nil {
			return false, err
		}
		if err := ctx.Err(); err != nil {
			return false, err
		}

		added, err := p.add(repo, d, false)
		if err != nil {
			return false, err
		}

		// Any position other than a target could reveal the digest of a deleted image.
		if added && p.isFull() {
			p.Next = Reference{Repo: repo, Digest: d}.String()
			return false, nil
		}
	}

	if p.isFull() {
		p.Next = string(repo)
	}
	return p.Next == "", nil
}

// enter looks up which images of a repository are in use.
func (p *TargetPage) enter(repo oci.Repo) (err error) {
	p.usage, err = UsageIn(p.scans.state, p.lists, repo)
	return err
}

func (p *TargetPage) isFull() bool {
	return len(p.Targets) >= maxPageTargets || p.examined >= maxPageManifests
}

// Image adds one image, or the stored platforms of an index, even without a tag. It returns fsm.ErrManifestUnknown if
// the image isn't stored, and the errors of Mirrors.CheckPull.
func (p *TargetPage) Image(ref Reference) error {
	state, inspector := p.scans.state, p.scans.inspector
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

	digests := []digest.Digest{ref.Digest}
	index := inspector.Manifest(ref.Repo, ref.Digest, oci.MaxManifest)
	for entry := range inspector.Entries(ref.Repo, index, oci.MaxManifest) {
		digests = append(digests, entry.Digest)
	}

	seen := make(map[digest.Digest]bool)
	for _, d := range digests {
		if seen[d] {
			continue
		}
		seen[d] = true

		if _, err := p.add(ref.Repo, d, true); err != nil {
			return err
		}
	}
	return nil
}

// add adds a manifest to the page if it is a target, and reports whether it is. isNamed is true if the client has asked
// for this very image.
func (p *TargetPage) add(repo oci.Repo, d digest.Digest, isNamed bool) (bool, error) {
	p.examined++
	state := p.scans.state

	info, err := state.StatManifest(repo, d)
	if err != nil {
		return false, IgnoreUnknown(err)
	}

	indexes, err := state.IndexesOf(repo, d, maxUsedIndexes)
	if err != nil {
		return false, err
	}

	target := ScanTarget{ManifestInfo: info, Repo: repo}
	if err := p.findTagsAndUse(&target, indexes); err != nil {
		return false, err
	}
	if p.query.TagPattern != "" && len(target.Tags) == 0 {
		return false, nil
	}

	isReachable := isNamed || len(target.Tags) > 0
	isWanted := target.InUse || (isReachable && !p.query.OnlyInUse)
	if !isWanted || p.scans.inspector.IsArtifact(repo, d) || p.isCachedAttestation(target, indexes) {
		return false, nil
	}
	if inspect.IsIndex(info.MediaType) {
		p.countMissingPlatforms(repo, d)
		return false, nil
	}

	target.Platform = p.platformOf(target, indexes)
	target.Results, err = p.latestResults(target)
	if err != nil {
		return false, err
	}

	// An image whose layers were evicted may still be running, and its SBOM can be scanned instead.
	target.OnlySBOM = !state.IsComplete(repo, d) || p.lacksForeignLayer(target)
	if target.OnlySBOM && !p.hasReusableSBOM(target) {
		p.NotStored++
		return false, nil
	}

	p.Targets = append(p.Targets, target)
	return true, nil
}

// lacksForeignLayer reports whether clients download one of an image's layers from elsewhere, unseen by the scanner.
func (p *TargetPage) lacksForeignLayer(target ScanTarget) bool {
	for _, layer := range p.scans.inspector.Manifest(target.Repo, target.Digest, oci.MaxManifest).Layers {
		if _, err := p.scans.state.Blob(target.Repo, layer.Digest); err != nil {
			return true
		}
	}
	return false
}

func (p *TargetPage) hasReusableSBOM(target ScanTarget) bool {
	sbom := target.Results[model.ScanSBOM]
	return sbom.Annotations[model.AnnotationScanReusable] == "true" && p.scans.state.IsComplete(target.Repo, sbom.Digest)
}

// isCachedAttestation reports whether a manifest lacks the layers that would prove it harmless, but no client would run
// it anyway. A pull-through cache has BuildKit's attestations in that form.
func (p *TargetPage) isCachedAttestation(target ScanTarget, indexes []digest.Digest) bool {
	if len(indexes) != 1 || p.scans.state.IsComplete(target.Repo, target.Digest) {
		return false
	}

	members, more := p.scans.inspector.Members(target.Repo, indexes[0])
	return !more && !slices.ContainsFunc(members, func(entry inspect.Entry) bool { return entry.Digest == target.Digest })
}

// countMissingPlatforms counts the platforms of an index that can't be scanned now, but could be pushed or mirrored
// later. Those beyond the limits for one image count as one more.
func (p *TargetPage) countMissingPlatforms(repo oci.Repo, index digest.Digest) {
	members, more := p.scans.inspector.Members(repo, index)
	if more {
		p.NotStored++
	}

	for _, member := range members {
		info, err := p.scans.state.StatManifest(repo, member.Digest)
		if err != nil || inspect.IsIndex(info.MediaType) {
			p.NotStored++
		}
	}
}

// findTagsAndUse sets the Tags and InUse fields of a target that the given indexes contain.
func (p *TargetPage) findTagsAndUse(target *ScanTarget, indexes []digest.Digest) error {
	for _, d := range append([]digest.Digest{target.Digest}, indexes...) {
		if len(p.usage.Of(target.Repo, "", d)) > 0 {
			target.InUse = true
		}

		tags, err := p.selectedTags(target.Repo, d)
		if err != nil {
			return err
		}

		for _, tag := range slices.DeleteFunc(tags, inspect.IsAttachmentTag) {
			if len(target.Tags) < maxTargetTags && !slices.Contains(target.Tags, tag) {
				target.Tags = append(target.Tags, tag)
			}
		}
	}
	return nil
}

// selectedTags returns the tags of a manifest that match the query's pattern, or the first few if there is no pattern.
func (p *TargetPage) selectedTags(repo oci.Repo, d digest.Digest) ([]oci.Tag, error) {
	if p.query.TagPattern == "" {
		return p.scans.state.TagsOf(repo, d, maxTargetTags)
	}

	tags, err := p.scans.state.TagsOf(repo, d, math.MaxInt)
	if err != nil {
		return nil, err
	}

	isExcluded := func(tag oci.Tag) bool { return !pattern.MatchTag(string(tag), p.query.TagPattern) }
	return slices.DeleteFunc(tags, isExcluded), nil
}

// platformOf returns the platform under which the first of the indexes lists a target, or "".
func (p *TargetPage) platformOf(target ScanTarget, indexes []digest.Digest) string {
	if len(indexes) == 0 {
		return ""
	}

	for _, entry := range p.scans.inspector.Manifest(target.Repo, indexes[0], inspect.MaxListed).Manifests {
		if entry.Digest == target.Digest && entry.Platform.IsKnown() {
			return entry.Platform.String()
		}
	}
	return ""
}

func (p *TargetPage) latestResults(target ScanTarget) (map[string]ScanResult, error) {
	results, err := p.scans.resultsOf(target.Repo, target.Digest, p.query.Author)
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
