package images

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/pattern"
)

// While a platform is tagged, pinned, in use, recently pulled or kept by the keep-untagged rule, or the loss of its tag
// can be undone, garbage collection keeps the builds from which it borrows. It also keeps those for which it can't rule
// that out.

// These timeouts limit the searches of one task, so that no team can hold up the cleanup of the others. The builds that
// haven't been examined by then are kept.
const (
	keeperTimeout        = 5 * time.Minute
	keeperTimeoutPerTeam = 30 * time.Second
)

var (
	errKeeperTimeout = errors.New("there was no time left to examine it")
	errTooManyParts  = errors.New("its nested indexes have too many entries")
)

// buildKeeper decides which untagged builds have to stay. It remembers its results, so use a new one for each task. It
// isn't safe for concurrent use.
type buildKeeper struct {
	builds    *Builds
	platforms map[Reference]searchResult
	// spent is how long the searches have taken, and spentByTeam divides that time by top-level namespace.
	spent       time.Duration
	spentByTeam map[pattern.Namespace]time.Duration
}

// searchResult holds the results of Builds.borrowedBy.
type searchResult struct {
	borrowed []borrowing
	err      error
}

func (b *Builds) newKeeper() *buildKeeper {
	return &buildKeeper{
		builds:      b,
		platforms:   make(map[Reference]searchResult),
		spentByTeam: make(map[pattern.Namespace]time.Duration),
	}
}

// need says why a build has to stay. In the zero value, it doesn't have to.
type need struct {
	// platform borrows from the build, or may do so if unknown is set.
	platform digest.Digest
	unknown  error
}

func (n need) exists() bool { return n.platform != "" || n.unknown != nil }

// String completes a sentence that begins with "The build stays because".
func (n need) String() string {
	switch {
	case n.unknown == nil:
		return fmt.Sprintf("the platform %s borrows a signature, an SBOM or a report from it", n.platform)
	case n.platform == "":
		return fmt.Sprintf("a platform may borrow from it (%v)", n.unknown)
	}
	return fmt.Sprintf("the platform %s may borrow from it (%v)", n.platform, n.unknown)
}

// needOf finds out whether one of a build's parts needs that build. Only the parts that isKept accepts count.
func (k *buildKeeper) needOf(ctx context.Context, build fsm.Leased, isKept func(fsm.Part) bool) need {
	// An index from which a platform borrows may itself be kept only by this build.
	isInBuild := func(index digest.Digest) bool {
		isIndex := func(part fsm.Part) bool { return part.Digest == index }
		return index == build.Digest || slices.ContainsFunc(build.Parts, isIndex)
	}

	for _, part := range build.Parts {
		if !isKept(part) {
			continue
		}

		found := k.search(ctx, Reference{Repo: build.Repo, Digest: part.Digest})
		result := need{platform: part.Digest, unknown: found.err}

		for _, borrowed := range found.borrowed {
			if !isInBuild(borrowed.build) {
				continue
			}
			if borrowed.unknown == nil {
				return need{platform: part.Digest}
			}
			result.unknown = borrowed.unknown
		}

		if result.unknown != nil {
			return result
		}
	}

	if build.IsTruncated {
		return need{unknown: errTooManyParts}
	}
	return need{}
}

func (k *buildKeeper) search(ctx context.Context, platform Reference) searchResult {
	if found, ok := k.platforms[platform]; ok {
		return found
	}

	team := pattern.TopLevel(string(platform.Repo))
	timeLeft := min(keeperTimeout-k.spent, keeperTimeoutPerTeam-k.spentByTeam[team])
	if timeLeft <= 0 {
		return searchResult{err: errKeeperTimeout}
	}

	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, timeLeft)
	defer cancel()

	var found searchResult
	found.borrowed, found.err = k.builds.borrowedBy(ctx, propose.Internal("the cleanup"), platform)
	k.platforms[platform] = found

	elapsed := time.Since(began)
	k.spent += elapsed
	k.spentByTeam[team] += elapsed
	return found
}

// explain corrects those reasons for keeping the content d that end at a build which a platform needs. The state alone
// would forecast that build's removal.
func (k *buildKeeper) explain(ctx context.Context, d digest.Digest, reasons []Reason) error {
	for i, reason := range reasons {
		if reason.Until.IsZero() {
			continue
		}

		last := d
		if len(reason.Path) > 0 {
			last = reason.Path[len(reason.Path)-1]
		}

		build, err := k.builds.state.Leased(reason.Repo, last)
		if err != nil {
			return err
		}

		// Pulls and undo periods protect a platform only for a while, and most pulls are those of the build itself.
		found := k.needOf(ctx, build, func(part fsm.Part) bool { return part.IsNamed || part.IsKeptByRule })
		if !found.exists() {
			continue
		}

		reasons[i].BorrowedBy = found.platform
		reasons[i].Until = time.Time{}
		if found.unknown != nil {
			reasons[i].Unknown = found.unknown.Error()
		}
	}
	return nil
}

// renewNeededBuilds renews the leases that end by the given cluster hour, if a platform needs their builds.
func (c *collector) renewNeededBuilds(ctx context.Context, hour uint32) error {
	// Images in use keep all their builds anyway; see inUseRenewal.
	outlastsBuild := func(part fsm.Part) bool { return part.IsNamed || part.IsPulled || part.LeasedUntil > hour }

	keeper := c.builds.newKeeper()
	var uses []fsm.Use
	isLogged := make(map[string]bool)

	for build, err := range c.state.ExpiringBuilds(hour) {
		if err != nil {
			return err
		}

		found := keeper.needOf(ctx, build, outlastsBuild)
		if !found.exists() {
			continue
		}
		uses = append(uses, fsm.Use{Repo: build.Repo, Digest: build.Digest})

		// One cause can keep thousands of builds.
		if cause := fmt.Sprint(build.Repo, found.unknown); found.unknown != nil && !isLogged[cause] && ctx.Err() == nil {
			isLogged[cause] = true
			c.logger.Warn("keeping an untagged index, because a platform may borrow from it",
				"image", Reference{Repo: build.Repo, Digest: build.Digest}.String(), "err", found.unknown)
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

// mayBeLastSBOM reports whether an attestation that no index lists may have the only SBOM of a platform that has a tag,
// or can get it back after the given cluster hour. That is so if the platform was copied without its index, or if an
// earlier version has collected the index.
func (b *Builds) mayBeLastSBOM(ctx context.Context, attestation Reference, hour uint32) bool {
	_, subject, err := b.state.ReferencesOf(attestation.Repo, attestation.Digest)
	if err != nil {
		return true
	}

	platform, err := b.state.PartOf(attestation.Repo, subject)
	if err != nil {
		return true
	}
	if !platform.IsNamed && platform.LeasedUntil <= hour {
		return false
	}

	hasSBOM, err := b.inspector.Inspect(ctx, attestation.Repo).AnnouncesSBOM(attestation.Digest)
	if err == nil && !hasSBOM {
		return false
	}

	others, err := b.sbomFor(ctx, Reference{Repo: attestation.Repo, Digest: subject})
	return err != nil || !slices.ContainsFunc(others, func(other borrowing) bool { return other.unknown == nil })
}
