package mirror

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/images/remote"
)

// When a cached tag moves at the upstream, the stored tag follows only after the new image is complete for all
// platforms in use. Until then, the tag keeps the old image safe from garbage collection. Clients get the new image
// while it is being downloaded, and the old one after the download has failed.

const (
	// layerWait is how long pulls wait for the layers of a moved tag before they get its new image anyway. An upstream
	// that refuses layers usually does so within this time.
	layerWait = time.Second
	// failureMemory is how long a failed update is remembered if nobody pulls its tag.
	failureMemory = 24 * time.Hour

	// platformLifetime is how long a platform stays in use after its last pull.
	platformLifetime = 30 * 24 * time.Hour
	// platformHistory is how many of a tag's images are searched for such a pull.
	platformHistory = 100
)

// tagUpdate is the move of a cached tag to the upstream's new image.
type tagUpdate struct {
	*Repository
	move  tagMove
	image digest.Digest
}

// updateFailure is the cached result of a failed tagUpdate.
type updateFailure struct {
	err  error
	time time.Time
}

// advance starts or continues the update, and waits for it briefly. It returns nil if clients can get the new image,
// and otherwise the reason why they should get the old one.
func (u tagUpdate) advance(ctx context.Context) error {
	failure, _, hasFailed := cached[updateFailure](u.upstream.responses, u.keyFor("failed update"))
	if hasFailed && time.Since(failure.time) < u.upstream.retryPause() {
		return failure.err
	}

	manifests := u.start("update manifests", u.fetchManifests)
	if !manifests.endsWithin(ctx, u.upstream.Timeout) {
		return u.failure("the registry is slow to send the tag's new image")
	}
	if manifests.err != nil {
		return manifests.err
	}

	layers := manifests.value.(*task)
	switch {
	case layers.endsWithin(ctx, layerWait):
		return layers.err
	case hasFailed:
		return failure.err // Don't let clients run into the same failure with every attempt.
	}
	return nil
}

func (u tagUpdate) keyFor(kind string) string {
	return u.key(kind, string(u.move.tag)+" "+string(u.move.from)+" "+string(u.image))
}

// start runs one step of the update in the background, unless it is already running, and remembers its failure.
func (u tagUpdate) start(kind string, step func(context.Context) (any, error)) *task {
	return u.m.tasks.start(u.keyFor(kind), func(ctx context.Context) (any, error) {
		value, err := step(ctx)

		// A scan or an allowlist entry can open the gate at any moment, and asking the gate costs the upstream nothing.
		_, isQuarantined := errors.AsType[*images.ScanGateError](err)
		if err != nil && !isQuarantined {
			u.upstream.responses.put(u.keyFor("failed update"), updateFailure{err: err, time: time.Now()}, failureMemory, 0)
		}
		return value, err
	})
}

// fetchManifests stores the manifests and signatures that clients will need, which is all that rate limits usually
// apply to. It then starts fetchLayers, and returns that *task.
func (u tagUpdate) fetchManifests(ctx context.Context) (any, error) {
	if err := u.cacheManifest(ctx, u.image, tagMove{}); err != nil {
		return nil, err
	}
	if err := u.fetchSignaturesFor(ctx, u.move, u.image); err != nil {
		return nil, err
	}

	// Clients get the new image before the stored tag moves, so the gate has to agree now.
	if err := u.checkQuarantine(ctx, u.move.tag, u.image); err != nil {
		return nil, err
	}

	needed, err := u.neededImages(ctx)
	if err != nil {
		return nil, err
	}

	fetch := func(d digest.Digest) error { return u.cacheManifest(ctx, d, tagMove{}) }
	available, err := forAvailable(needed, fetch)
	if err != nil {
		return nil, err
	}

	// Only an outage holds the tag back for an attestation, since most clients can do without a broken one.
	attestations := u.attestationsIn(u.image, available)
	if err := untilOutage(attestations, fetch); remote.IsOutage(err) {
		return nil, err
	}
	attestations = slices.DeleteFunc(attestations, func(d digest.Digest) bool { return !u.hasManifest(d) })

	return u.start("update layers", func(ctx context.Context) (any, error) {
		return nil, u.fetchLayers(ctx, available, attestations)
	}), nil
}

// fetchLayers completes the images of the platforms in use and their attestations, and then moves the tag.
func (u tagUpdate) fetchLayers(ctx context.Context, platforms, attestations []digest.Digest) error {
	fetch := func(d digest.Digest) error {
		_, err := u.fetchBlobsOf(ctx, d)
		return err
	}

	completed, err := forAvailable(platforms, fetch)
	if err != nil {
		return err
	}
	if err := untilOutage(attestations, fetch); remote.IsOutage(err) {
		return err
	}

	// The upstream may have withdrawn the image during the download.
	latest, _, _ := cached[tagCheck](u.upstream.responses, u.key("check", string(u.move.tag)))
	if latest.Digest == u.move.from {
		return nil
	}

	for _, d := range slices.Concat(completed, attestations) {
		u.prefetchImage(d) // Only the attachments are still missing.
	}
	return u.cacheManifest(ctx, u.image, u.move)
}

// forAvailable calls fetch for each image, and returns those for which it succeeded. It tolerates images that the
// upstream doesn't have, as long as it has one of them. Otherwise one broken platform would hold back all others for
// good.
func forAvailable(platforms []digest.Digest, fetch func(digest.Digest) error) ([]digest.Digest, error) {
	var available []digest.Digest
	var notFound error

	for _, d := range platforms {
		err := fetch(d)
		failure, fromUpstream := errors.AsType[*remote.Error](err)

		switch {
		case err == nil:
			available = append(available, d)
		case errors.Is(err, remote.ErrNotFound), fromUpstream && failure.Status == http.StatusNotFound:
			notFound = err
		default:
			return nil, err
		}
	}

	if len(available) == 0 {
		return nil, notFound
	}
	return available, nil
}

// neededImages returns the new image itself, or its entries for the platforms in use if it is an index. If the index
// doesn't decode, any of its entries may be needed.
func (u tagUpdate) neededImages(ctx context.Context) ([]digest.Digest, error) {
	entries, err := u.entriesOf(u.image)
	switch {
	case errors.Is(err, inspect.ErrUnreadable):
		return u.storedEntries(u.image)
	case images.IgnoreUnknown(err) != nil:
		return nil, err
	case len(entries) == 0:
		return []digest.Digest{u.image}, nil
	}
	return u.selectInUse(ctx, entries), nil
}

// selectInUse returns the digests of the entries that are for platforms in use, or of all if that is unknown.
func (u tagUpdate) selectInUse(ctx context.Context, entries []inspect.Entry) []digest.Digest {
	inUse, err := u.platformsInUse(ctx)
	isUnknown := images.IgnoreUnknown(err) != nil

	var needed []digest.Digest
	for _, entry := range entries {
		// A variant may be added or dropped, as in linux/arm64 and linux/arm64/v8.
		isInUse := slices.ContainsFunc(inUse, func(name string) bool {
			return entry.Platform.Matches(name) || strings.HasPrefix(name, entry.Platform.String()+"/")
		})
		if isInUse || isUnknown {
			needed = append(needed, entry.Digest)
		}
	}
	return needed
}

// entriesOf returns the entries of a stored index, without attestations. It returns nil for any other manifest, and
// the errors of inspect.Inspection.Manifest.
func (r *Repository) entriesOf(index digest.Digest) ([]inspect.Entry, error) {
	entries, err := r.allEntriesOf(index)
	return slices.DeleteFunc(entries, inspect.Entry.IsAttestation), err
}

// allEntriesOf is like entriesOf, but includes the attestations.
func (r *Repository) allEntriesOf(index digest.Digest) ([]inspect.Entry, error) {
	return r.m.cfg.Images.Inspector.Inspect(context.Background(), r.name).EntriesOf(index, inspect.MaxShownManifest)
}

// attestationsIn returns the attestations that a stored index lists for the given platforms. They are fetched only on
// top of the images, so an index that can't be read simply has none to prefetch.
func (r *Repository) attestationsIn(index digest.Digest, platforms []digest.Digest) []digest.Digest {
	entries, err := r.allEntriesOf(index)
	if err != nil {
		return nil
	}
	return attestationsOf(entries, platforms)
}

// storedEntries returns the digests that a stored index lists, even if it doesn't decode. It returns nil for any other
// manifest, and the errors of fsm.State.StatManifest.
func (r *Repository) storedEntries(index digest.Digest) ([]digest.Digest, error) {
	info, err := r.m.cfg.State.StatManifest(r.name, index)
	if err != nil || !inspect.IsIndex(info.MediaType) {
		return nil, err
	}

	entries, _, err := r.m.cfg.State.ReferencesOf(r.name, index)
	return entries, err
}

// platformsInUse returns the names of the platforms for which the tag's old image is complete. It leaves out those that
// Pier has kept up to date for a long time although nobody pulls them, because they would use up rate limits. It fails
// if the old image is missing or can't be read.
func (u tagUpdate) platformsInUse(ctx context.Context) ([]string, error) {
	info, err := u.m.cfg.State.StatManifest(u.name, u.move.from)
	if err != nil {
		return nil, err
	}

	if !inspect.IsIndex(info.MediaType) {
		platform, err := u.m.cfg.Images.Inspector.Inspect(ctx, u.name).Platform(ctx, u.move.from)
		if !platform.IsKnown() {
			return nil, err
		}
		return []string{platform.String()}, nil
	}

	entries, err := u.entriesOf(u.move.from)
	if err != nil {
		return nil, err
	}

	var complete []string
	for _, entry := range entries {
		if u.isComplete(entry.Digest) {
			complete = append(complete, entry.Platform.String())
		}
	}
	if len(complete) <= 1 {
		return complete, nil
	}

	pulled := u.recentlyPulledPlatforms()
	recent := slices.DeleteFunc(slices.Clone(complete), func(name string) bool { return !pulled[name] })
	if len(recent) == 0 {
		return complete, nil
	}
	return recent, nil
}

// recentlyPulledPlatforms returns the platforms that clients have pulled from the images that the tag has had within
// platformLifetime. It returns nil if the tag's history is too short to tell, or one of those images can't be read.
func (u tagUpdate) recentlyPulledPlatforms() map[string]bool {
	history, _ := u.m.cfg.State.History(u.name, u.move.tag, platformHistory)
	oldest := slices.IndexFunc(history, func(m fsm.Move) bool { return time.Since(m.Time) > platformLifetime })
	if oldest < 1 {
		return nil
	}

	pulled := make(map[string]bool)
	for _, move := range history[:oldest+1] {
		entries, err := u.entriesOf(move.Digest)
		if images.IgnoreUnknown(err) != nil {
			return nil
		}

		for _, entry := range entries {
			if info, err := u.m.cfg.State.StatManifest(u.name, entry.Digest); err == nil && !info.Pulled.IsZero() {
				pulled[entry.Platform.String()] = true
			}
		}
	}
	return pulled
}
