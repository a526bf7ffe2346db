package overview

import (
	"context"
	"fmt"
	"hash/maphash"
	"math"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/images/report"
	"pier/internal/oci"
	"pier/internal/wait"
)

const (
	// countTimeout limits how long the overview waits for the reports or the signatures of one image.
	countTimeout = 10 * time.Second
	// countSlice is how long the overview counts before it pauses for just as long, to leave CPU time for requests.
	countSlice = 100 * time.Millisecond
)

// countedRepo is what the overview knows about a repository. It is immutable once it has been stored.
type countedRepo struct {
	basis overviewBasis
	// images holds the tagged images in the order of their first tags, and then the untagged ones that are live.
	images           []countedImage
	tagged, untagged Tally
	pulled           int       // how many of the untagged images have been pulled recently
	indexed          int       // how many vulnerability IDs the images hold
	attachmentTags   uint64    // how many tags such as sha256-….sig the repository has
	retry            time.Time // when to read unavailable content again; zero if there is none
	expires          time.Time // when the first verdict changes, or an image stops being live; zero if none will
	rules            uint64    // a checksum of the repository's fsm.ScanRules
	live             uint64    // a checksum of the untagged images
}

func (r *countedRepo) isCurrent(basis overviewBasis) bool {
	return r != nil && r.basis == basis && !hasPassed(r.retry) && !hasPassed(r.expires)
}

// hasPassed reports whether the time t has come. The zero time never comes.
func hasPassed(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }

// countedImage is what the overview knows about an image. It is kept small, because there is one for every image.
type countedImage struct {
	name  string       // the first tag, or the digest if the image is untagged
	key   uint64       // a checksum of the digest
	stamp uint64       // see fsm.State.ImageStamp
	scan  *countedScan // nil if there is neither a report nor a trace of one

	untagged, inUse bool
	isArtifact      bool // Charts and other files are neither scanned nor counted, unless they have a report.
	unsigned        bool
	signaturesLater bool // A signature was unavailable.
}

func (i *countedImage) isCounted() bool { return !i.isArtifact || i.scan != nil }

// overviewCounter holds the state of one run through the overview's queue.
type overviewCounter struct {
	*Overview
	indexed   int // how many vulnerability IDs the overview holds
	busySince time.Time
}

// repoCounter counts one repository.
type repoCounter struct {
	*overviewCounter
	name oci.Repo
	rule fsm.SignerRule
	live images.Liveness

	previous, result *countedRepo
	known            map[uint64]*countedImage // the images of previous, by key
	retrying         bool
}

// count returns the current counts of a repository. It reads the reports only of the images that have changed.
func (c *overviewCounter) count(ctx context.Context, name oci.Repo) (*countedRepo, error) {
	inputs, err := c.currentInputs()
	if err != nil {
		return nil, err
	}

	basis, err := c.basisOf(name, inputs)
	if err != nil {
		return nil, err
	}

	previous := c.lookUp(name)
	if previous.isCurrent(basis) {
		return previous, nil
	}

	rules, err := c.state.ScanRules(name)
	if err != nil {
		return nil, err
	}
	checksum := maphash.String(c.seed, fmt.Sprint(rules))

	live, err := images.LivenessIn(c.state, c.inspector, inputs.lists, name)
	if err != nil {
		return nil, err
	}

	untagged, err := c.listUntagged(ctx, live)
	if err != nil {
		return nil, err
	}

	// Most pulls need no recount, and neither does a change to the allowlist or the policies of other repositories.
	if previous != nil && previous.rules == checksum && previous.live == untagged.checksum {
		unaffected := *previous
		unaffected.basis.rules = basis.rules
		unaffected.basis.pulled = basis.pulled
		unaffected.pulled = untagged.pulled
		if unaffected.isCurrent(basis) {
			return &unaffected, nil
		}
	}

	counter := c.newRepoCounter(name, basis, previous)
	counter.live = live
	counter.result.rules = checksum
	counter.result.live = untagged.checksum
	counter.result.pulled = untagged.pulled
	counter.result.expires = untagged.expires
	counter.rule, err = c.state.SignerRule(name)
	if err != nil {
		return nil, err
	}

	if err := counter.addAll(ctx, untagged.digests); err != nil {
		return nil, err
	}

	attachmentTags, isCounted := images.CountAttachmentTags(c.state, name, math.MaxInt)
	counter.result.attachmentTags = attachmentTags
	if !isCounted {
		counter.scheduleRetry()
	}

	// The repository was read by name. If it was deleted or renamed meanwhile, images are missing from the result.
	after, err := c.state.ContentVersion(name)
	if err != nil || !after.IsSameRepository(basis.content) {
		return nil, err
	}
	return counter.result, nil
}

// untaggedImages describes the live images of a repository that no tag leads to.
type untaggedImages struct {
	digests  []digest.Digest
	checksum uint64
	pulled   int       // how many of them have been pulled recently
	expires  time.Time // when the first of those pulls stops counting
}

func (c *overviewCounter) listUntagged(ctx context.Context, live images.Liveness) (untaggedImages, error) {
	var untagged untaggedImages
	for d, err := range live.UntaggedImages(ctx, "") {
		if err != nil {
			return untaggedImages{}, err
		}

		until := live.PulledUntil(d)
		untagged.digests = append(untagged.digests, d)
		untagged.checksum += maphash.Comparable(c.seed, d)
		untagged.pulled += oneIf(!until.IsZero())
		untagged.expires = report.Earliest(untagged.expires, until)
	}
	return untagged, nil
}

func (c *overviewCounter) newRepoCounter(name oci.Repo, basis overviewBasis, previous *countedRepo) *repoCounter {
	if previous == nil {
		previous = &countedRepo{}
	}
	c.indexed -= previous.indexed

	known := make(map[uint64]*countedImage, len(previous.images))
	for i := range previous.images {
		known[previous.images[i].key] = &previous.images[i]
	}

	return &repoCounter{
		overviewCounter: c,
		name:            name,
		previous:        previous,
		result:          &countedRepo{basis: basis},
		known:           known,
		retrying:        hasPassed(previous.retry),
	}
}

func (c *repoCounter) addAll(ctx context.Context, untagged []digest.Digest) error {
	isImageTag := func(tag oci.Tag) bool { return !inspect.IsAttachmentTag(tag) }
	for image, err := range c.state.AllTaggedImages(c.name, "", isImageTag) {
		if err != nil {
			return err
		}
		if err := c.add(ctx, image.Tag, image.Digest); err != nil {
			return err
		}
	}

	for _, d := range untagged {
		if err := c.add(ctx, "", d); err != nil {
			return err
		}
	}
	return nil
}

// add counts one image. The tag is empty if the image has none.
func (c *repoCounter) add(ctx context.Context, tag oci.Tag, d digest.Digest) error {
	image, err := c.examine(ctx, d)
	if err != nil {
		return err
	}

	image.inUse = len(c.live.Of(c.name, "", d)) > 0
	image.untagged = tag == ""
	if image.untagged {
		image.name = d.String()
		c.result.untagged.Add(image.tally())
	} else {
		image.name = string(tag)
		c.result.tagged.Add(image.tally())
	}

	if image.signaturesLater || image.scan.isPending() {
		c.scheduleRetry()
	}

	if image.scan != nil {
		c.result.expires = report.Earliest(c.result.expires, image.scan.expires)
	}

	image.scan = image.scan.within(maxIndexed - c.indexed)
	c.indexed += image.scan.indexed()
	c.result.indexed += image.scan.indexed()
	c.result.images = append(c.result.images, image)

	return c.pace(ctx)
}

// scheduleRetry keeps a retry that is already scheduled, so that frequent pushes can't postpone it forever.
func (c *repoCounter) scheduleRetry() {
	c.result.retry = c.previous.retry
	if c.retrying || c.result.retry.IsZero() {
		c.result.retry = time.Now().Add(overviewRetry)
	}
}

// examine determines the findings and signatures of an image, and reuses earlier results that are still valid.
func (c *repoCounter) examine(ctx context.Context, d digest.Digest) (countedImage, error) {
	stamp, err := c.state.ImageStamp(c.name, d)
	if err != nil {
		return countedImage{}, err
	}

	image := countedImage{key: maphash.Comparable(c.seed, d)}
	if known := c.known[image.key]; known != nil {
		image = *known
	} else {
		image.isArtifact = c.inspector.Inspect(ctx, c.name).IsArtifact(d)
	}

	if stamp == 0 {
		return countedImage{key: image.key, isArtifact: image.isArtifact, unsigned: true}, nil
	}

	hasChanged := stamp != image.stamp
	image.stamp = stamp
	isOutdated := image.scan.hasExpired() || c.result.rules != c.previous.rules
	if hasChanged || isOutdated || (c.retrying && image.scan.isPending()) {
		image.scan = c.readScan(ctx, c.name, d)
	}

	hasNewRules := c.result.basis.signing != c.previous.basis.signing
	if hasChanged || hasNewRules || (c.retrying && image.signaturesLater) {
		c.verify(ctx, d, &image)
	}
	return image, nil
}

// verify marks an image as unsigned if no known signer has signed it, or if a signer that a policy requires hasn't.
func (c *repoCounter) verify(ctx context.Context, d digest.Digest, image *countedImage) {
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()

	verdict, err := c.signatures.Verify(ctx, c.name, d)
	image.unsigned = len(verdict.Signers) == 0 || len(verdict.Missing(c.rule)) > 0
	image.signaturesLater = image.unsigned && err != nil
}

// pace pauses after each countSlice of work. It returns an error if ctx has ended.
func (c *overviewCounter) pace(ctx context.Context) error {
	if time.Since(c.busySince) < countSlice {
		return ctx.Err()
	}

	err := wait.Sleep(ctx, countSlice)
	c.busySince = time.Now()
	return err
}
