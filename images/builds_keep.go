package images

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/internal/oci"
)

// A platform that is named directly borrows from the indexes that list it, which are called its builds. While the
// platform is tagged, pinned, in use or recently pulled, garbage collection therefore keeps the builds that vouch for
// it: the newest one with each signer's signature, the newest one with an SBOM, and those whose scan reports or VEX
// statements count for it.

// vouchingTimeout limits all searches of one task, so that no repository can hold up the cleanup of the others. The
// builds that haven't been examined by then are kept.
const vouchingTimeout = 30 * time.Second

// buildKeeper decides which untagged builds have to stay. It remembers its results, so use a new one for each task. It
// isn't safe for concurrent use.
type buildKeeper struct {
	signatures *Signatures
	platforms  map[Reference]vouching
	deadline   time.Time
}

// vouching lists the builds that vouch for one platform. If isUncertain is set, any other build may do so too.
type vouching struct {
	builds      []digest.Digest
	isUncertain bool
}

func (s *Signatures) newBuildKeeper() *buildKeeper {
	return &buildKeeper{signatures: s, platforms: make(map[Reference]vouching), deadline: time.Now().Add(vouchingTimeout)}
}

// neededBy returns a part of the build that needs it, or "" if there is none. Only the parts that isKept accepts count.
func (k *buildKeeper) neededBy(ctx context.Context, build fsm.Build, isKept func(fsm.BuildPart) bool) digest.Digest {
	for _, part := range build.Parts {
		if !isKept(part) {
			continue
		}

		platform := Reference{Repo: build.Repo, Digest: part.Digest}
		found, ok := k.platforms[platform]
		if !ok {
			found = k.search(ctx, platform)
			k.platforms[platform] = found
		}

		// An index that vouches may itself be kept only by this build.
		vouches := func(inner fsm.BuildPart) bool { return slices.Contains(found.builds, inner.Digest) }
		if found.isUncertain || slices.Contains(found.builds, build.Index) || slices.ContainsFunc(build.Parts, vouches) {
			return part.Digest
		}
	}
	return ""
}

func (k *buildKeeper) search(ctx context.Context, platform Reference) vouching {
	ctx, cancel := context.WithDeadline(ctx, k.deadline)
	defer cancel()

	if ctx.Err() != nil {
		return vouching{isUncertain: true}
	}

	// Clients pull a build's attestations too, but those borrow nothing.
	inspection := k.signatures.inspector.Inspect(ctx, platform.Repo)
	if inspection.IsBuildAttestation(platform.Digest) {
		return vouching{}
	}

	signed, signatureErr := k.signatures.searchBuilds(ctx, propose.Internal("the cleanup"), platform, nil)
	withSBOM, sbomErr := inspection.SBOMBuild(platform.Digest)
	withReports, reportErr := k.signatures.gate.scans.reports.ReportingBuilds(ctx, platform.Repo, platform.Digest)

	found := vouching{builds: append(withReports, withSBOM), isUncertain: cmp.Or(signatureErr, sbomErr, reportErr) != nil}
	for _, l := range signed.lenders {
		found.builds = append(found.builds, l.index)
	}
	return found
}

// isKeptByItself reports whether a part stays after its build's lease has ended. Images in use keep all their builds
// anyway; see inUseRenewal.
func isKeptByItself(part fsm.BuildPart) bool { return part.IsNamed || part.IsPulled }

// explain corrects those reasons for keeping the content d that end at a build which vouches for a platform. The state
// alone would forecast that build's removal.
func (k *buildKeeper) explain(ctx context.Context, d digest.Digest, reasons []Reason) error {
	for i, reason := range reasons {
		if reason.Until.IsZero() {
			continue
		}

		last := d
		if len(reason.Path) > 0 {
			last = reason.Path[len(reason.Path)-1]
		}

		build, err := k.signatures.state.BuildOf(reason.Repo, last)
		if err != nil {
			return err
		}

		// Pulls protect a platform only for a while, and most are those of the build itself.
		isNamed := func(part fsm.BuildPart) bool { return part.IsNamed }
		if platform := k.neededBy(ctx, build, isNamed); platform != "" {
			reasons[i].VouchesFor = platform
			reasons[i].Until = time.Time{}
		}
	}
	return nil
}

// renewVouchingBuilds renews the leases that end by the given cluster hour, if their builds vouch for a platform.
func (c *collector) renewVouchingBuilds(ctx context.Context, hour uint32) error {
	keeper := c.signatures.newBuildKeeper()

	var uses []fsm.Use
	for build, err := range c.state.ExpiringBuilds(hour) {
		if err != nil {
			return err
		}
		if keeper.neededBy(ctx, build, isKeptByItself) != "" {
			uses = append(uses, fsm.Use{Repo: build.Repo, Digest: build.Index})
		}
	}

	if err := c.leases.renewAll(ctx, uses); err != nil {
		return err
	}
	if len(keeper.platforms) == 0 {
		return nil
	}

	// Searches take a while, and clients have kept pulling.
	_, err := c.gatherPulls(ctx)
	return err
}

// isLastSBOM reports whether an attestation that no index lists has the SBOM of a tagged platform, and no build has
// one. That is so if the platform was copied without its index, or if an earlier version has collected the index.
func (c *collector) isLastSBOM(ctx context.Context, repo oci.Repo, attestation digest.Digest) bool {
	inspection := c.signatures.inspector.Inspect(ctx, repo)
	platform := inspection.Manifest(attestation, inspect.MaxListed).Subject.Digest

	tags, err := c.state.TagsOf(repo, platform, 1)
	if (err == nil && len(tags) == 0) || !inspection.AnnouncesSBOM(attestation) {
		return false
	}

	build, _ := inspection.SBOMBuild(platform)
	return build == ""
}

// checkBuildsCollectable returns a *RequestError if an immediate garbage collection would remove a build that vouches
// for a platform which survives that collection. Such a collection ends all leases, so renewing them wouldn't help.
func (r *Repositories) checkBuildsCollectable(
	ctx context.Context, lists []InUseList, repo oci.Repo, onlyTrash bool,
) error {
	survives := func(part fsm.BuildPart) bool {
		isReported := func(list InUseList) bool { return slices.Contains(list.Digests[repo], part.Digest) }
		isUsed := part.IsPulled || slices.ContainsFunc(lists, isReported)
		return part.IsNamed || (isUsed && r.isTaggedOrPinned(repo, part.Digest))
	}

	keeper := r.gate.signatures.newBuildKeeper()
	for build, err := range r.state.UntaggedBuilds(repo) {
		if err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if onlyTrash && !build.HasDeletedTag {
			continue
		}

		if platform := keeper.neededBy(ctx, build, survives); platform != "" {
			return refuse(Conflict, "%s has no tag, so this would remove it, but it holds a signature, an SBOM or a report of "+
				"%s; give it a tag, or delete it with `pier image rm %[1]s`",
				Reference{Repo: repo, Digest: build.Index}, Reference{Repo: repo, Digest: platform})
		}
	}
	return nil
}

// isTaggedOrPinned reports whether a tag or a pin leads to a manifest. To be safe, it returns true if the state can't
// be read.
func (r *Repositories) isTaggedOrPinned(repo oci.Repo, d digest.Digest) bool {
	reasons, err := r.state.WhyIn(repo, d)
	isLasting := func(reason fsm.Reason) bool { return len(reason.Tags) > 0 || reason.Pinned }
	return err != nil || slices.ContainsFunc(reasons, isLasting)
}
